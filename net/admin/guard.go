package admin

import (
	"context"
	"net/http"
	"slices"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/stat"
)

// Scope says what a route reveals.
type Scope uint8

// The scopes.
const (
	ScopeState    Scope = iota // the broker's state, and the topics and groups that the caller may see
	ScopeMetrics               // every topic and group
	ScopeProfiles              // the process itself
	ScopePages                 // nothing: the index and the console's files are the same on every broker
	ScopeStop                  // nothing, but it delays the stop of other nodes
)

// Authorizer decides on requests for all routes but the API and the health probes.
type Authorizer interface {
	// Authorize writes a refusal and returns false, or returns which topics and groups the caller may see: nil for
	// all. For a topic, group is empty.
	Authorize(w http.ResponseWriter, r *http.Request, scope Scope) (visible func(topic, group string) bool, ok bool)
}

// NamesIn returns the topic and the group that a request for ScopeState asks about. Either may be empty.
func NamesIn(r *http.Request) (topic, group string) {
	switch r.Pattern {
	case "GET /stats":
		return r.FormValue("topic"), r.FormValue("group")
	case "GET /groups", "GET /groups/{name...}":
		return r.FormValue("topic"), r.PathValue("name")
	}
	return "", ""
}

type filterKey struct{}

func (s *Server) guard(scope Scope, h http.Handler) http.Handler {
	if s.opts.Authorizer == nil {
		return h
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		visible, ok := s.opts.Authorizer.Authorize(w, r, scope)
		if !ok {
			return
		}
		if visible != nil {
			r = r.WithContext(context.WithValue(r.Context(), filterKey{}, &coord.Filter{Keep: visible}))
		}
		h.ServeHTTP(w, r)
	})
}

// filterOf returns what the sender of a guarded request may see, or nil.
func filterOf(r *http.Request) *coord.Filter {
	f, _ := r.Context().Value(filterKey{}).(*coord.Filter)
	return f
}

// withVisibleKafkaGroups applies f, which the coordinator has applied to everything else, to the Kafka groups.
func withVisibleKafkaGroups(snap *Snapshot, f *coord.Filter) *Snapshot {
	if f == nil {
		return snap
	}
	visible := *snap
	visible.Kafka = nil
	for _, g := range snap.Kafka {
		g.Topics = slices.DeleteFunc(slices.Clone(g.Topics), func(t stat.KafkaTopic) bool { return !f.Keep(t.Topic, g.Group) })
		if len(g.Topics) > 0 || f.Keep("*", g.Group) {
			visible.Kafka = append(visible.Kafka, g)
		}
	}
	return &visible
}
