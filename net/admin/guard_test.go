package admin

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/protocol"
)

func serve(s *Server, path string) (status int, body string) {
	w := httptest.NewRecorder()
	s.http.Handler.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
	return w.Code, w.Body.String()
}

type refuseAll struct{}

func (refuseAll) Authorize(w http.ResponseWriter, _ *http.Request, _ Scope) (func(string, string) bool, bool) {
	http.Error(w, "refused", http.StatusForbidden)
	return nil, false
}

// tests/ports/httpapi calls the routes that the index names as real users.
func TestRoutes_AllButTheProbesAreGuardedAndInTheIndex(t *testing.T) {
	ownChecks := http.NotFoundHandler()
	s := New(Options{
		Source: new(fakeSource), Metrics: true, Authorizer: refuseAll{},
		Diagnostics: struct{ Diagnostics }{}, API: ownChecks, Console: ownChecks,
	})
	_, index := serve(New(Options{Metrics: true, Diagnostics: s.opts.Diagnostics, Console: ownChecks}), "/")
	for pattern := range s.routeTable() {
		if slices.Contains([]string{"GET /healthz", "GET /readyz", "/api/"}, pattern) {
			continue
		}
		path := strings.NewReplacer("GET ", "", "{name...}", "NAME", "{$}", "").Replace(pattern)
		if status, body := serve(s, path); status != http.StatusForbidden || body != "refused\n" {
			t.Errorf("%s is not guarded: %d %.200s", pattern, status, body)
		}
		if !strings.Contains(index, path) && !strings.HasPrefix(path, "/debug/pprof/") {
			t.Errorf("the index lacks %s", path)
		}
	}
}

// quarantinedSource is a broker that cannot read its metadata, and so knows no topics or groups.
type quarantinedSource struct{ fakeSource }

func (*quarantinedSource) Snapshot(context.Context, coord.Query) (*Snapshot, error) {
	return &Snapshot{Coord: &coord.Stats{MetadataState: "quarantined"}}, nil
}

func TestLists_FailWhileTheMetadataIsQuarantined(t *testing.T) {
	source := new(quarantinedSource)
	s := New(Options{Source: source, Metrics: true})
	for _, path := range []string{"/topics", "/groups", "/groups/g", "/stats?topic=t", "/stats?group=g"} {
		status, body := serve(s, path)
		if status != http.StatusServiceUnavailable || !strings.Contains(body, "quarantine") {
			t.Errorf("%s: %d %s", path, status, body)
		}
	}
	var broker Broker
	_, body := serve(s, "/broker")
	if json.Unmarshal([]byte(body), &broker) != nil || broker.MetadataState != "quarantined" {
		t.Errorf("/broker: %s", body)
	}
	for _, q := range []protocol.Stats{
		{List: protocol.ListTopics}, {List: protocol.ListGroups}, {List: protocol.ListKafkaGroups, Topic: "t"}, {Topic: "t"},
	} {
		_, err := Stats(source)(t.Context(), q, func(string, string) bool { return true })
		if !errors.Is(err, protocol.CodeMetadataQuarantined) {
			t.Errorf("STATS %+v: %v", q, err)
		}
	}
}

// kafkaSource is a leader with these Kafka groups.
type kafkaSource struct {
	fakeSource
	groups []stat.KafkaGroup
}

func (s *kafkaSource) Snapshot(context.Context, coord.Query) (*Snapshot, error) {
	return &Snapshot{Coord: new(coord.Stats), Kafka: s.groups}, nil
}

func TestStats_ListsOnlyTheVisibleKafkaGroupsOfOneTopic(t *testing.T) {
	source := &kafkaSource{groups: []stat.KafkaGroup{
		{Group: "billing", Topics: []stat.KafkaTopic{{Topic: "orders"}, {Topic: "other"}}},
		{Group: "hidden", Topics: []stat.KafkaTopic{{Topic: "orders"}}},
		{Group: "elsewhere", Topics: []stat.KafkaTopic{{Topic: "other"}}},
	}}
	q := protocol.Stats{List: protocol.ListKafkaGroups, Topic: "orders"}
	text, err := Stats(source)(t.Context(), q, func(_, group string) bool { return group != "hidden" })
	var got stat.Listing
	if err := errors.Join(err, json.Unmarshal(text, &got)); err != nil {
		t.Fatal(err)
	}
	if g := got.KafkaGroups; len(g) != 1 || g[0].Group != "billing" || len(g[0].Topics) != 1 {
		t.Errorf("got %s", text)
	}
}
