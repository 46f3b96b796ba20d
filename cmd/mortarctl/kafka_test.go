package main

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarctl/internal/control"
	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/protocol"
)

// kafkaRegistry has the home g1, the secondaries g2 and g3, and g4. The last two are down. The extension of topic grown
// waits for g3, early begins outside the home, and old is being deleted.
func kafkaRegistry() *control.Registry {
	r := &control.Registry{Topics: map[string]control.Topic{}, Groups: map[string]control.Group{
		"g1": {Name: "g1", Health: control.Up},
		"g2": {Name: "g2", Health: control.Up, Problems: []string{`topic "early": no`}, Lagging: []string{"early"}},
		"g3": {Name: "g3", Health: control.Down, Problems: []string{"no leader"}},
		"g4": {Name: "g4", Health: control.Down, Problems: []string{"no leader"}},
	}}
	r.Kafka.Members = []kafkahome.Member{{Group: "g1"}, {Group: "g2", Slot: 1}, {Group: "g3", Slot: 2}}
	for name, groups := range map[string][]string{"grown": {"g1", "g2"}, "early": {"g2", "g1"}, "old": {"g1", "g3"}} {
		route := &control.Route{TopicRoute: protocol.TopicRoute{Topic: name, State: protocol.RouteActive}}
		for _, g := range groups {
			route.Shares = append(route.Shares, protocol.Share{Group: g, Partitions: 2})
		}
		r.Topics[name] = control.Topic{Name: name, Route: route, Announced: name != "grown", Delete: name == "old"}
	}
	return r
}

func TestTopicsList_ShowsWhichSecondaryATopicWaitsFor(t *testing.T) {
	var got []string
	for _, row := range topicRows(kafkaRegistry()) {
		got = append(got, fmt.Sprintf("%s %s %s", row.Name, row.State, row.Unavailable))
	}
	if got := strings.Join(got, "|"); got != "early active -|grown waiting g3|old deleting g3" {
		t.Errorf("got %s", got)
	}
}

func TestHiddenTopics_AreNamedOnceThereIsAHome(t *testing.T) {
	var stderr strings.Builder
	a, r := &app{stderr: &stderr}, kafkaRegistry()
	a.noteHidden(r.HiddenFromKafka())
	r.Kafka = kafkahome.Cluster{}
	a.noteHidden(r.HiddenFromKafka())
	if got := stderr.String(); !strings.HasSuffix(got, "not in the home: early\n") || strings.Count(got, "\n") != 1 {
		t.Errorf("got %q", got)
	}
}

func TestTimeout_BlamesOnlyWhatTheRequestWaitsFor(t *testing.T) {
	const down = `replica group "g3" is down: no leader`
	for _, c := range []struct {
		about control.Subject
		want  string
	}{
		{control.AboutTopic("old"), down},
		{control.AboutTopic("early"), `replica group "g2" refuses topic "early": no`},
		{control.AboutTopic("grown"), down + `|Kafka clients get new partitions of topic "grown" only when ` +
			`replica group "g3", which is down, has its route`},
		{control.AboutGroup("g3"), down},
	} {
		if got := strings.Join(problemsOf(c.about(kafkaRegistry()), []string{"controller"}), "|"); got != c.want {
			t.Errorf("got %s, want %s", got, c.want)
		}
	}
}

func TestAfterAdoption_SaysSoAndKeepsTheExitCode(t *testing.T) {
	for code, cause := range map[int]error{
		exit.Refused: exit.Refusedf("no"), exit.Unreachable: exit.Unreachablef("late"), exit.Local: context.Canceled,
	} {
		err := withExitCode(afterAdoption("t", "was", cause))
		if exit.Code(err) != code || !strings.HasPrefix(err.Error(), `topic "t" was adopted`) {
			t.Errorf("%v: got %v with exit code %d", cause, err, exit.Code(err))
		}
	}
}

func TestAdoption_NeedsForceIfItMayEndTransactions(t *testing.T) {
	many := kafkahome.NamesOf(strings.Fields(strings.Repeat("pay ", 23)))
	for _, c := range []struct {
		users   *kafkahome.TopicUsers
		refused bool
		text    string
	}{
		{&kafkahome.TopicUsers{TransactionalIDs: many}, true, `"pay" and 3 more`},
		{&kafkahome.TopicUsers{Groups: many}, false, "start at offset 0"},
		{&kafkahome.TopicUsers{Connections: many}, false, "JavaScript clients cannot use a spread topic"},
	} {
		for _, force := range []bool{false, true} {
			var stderr strings.Builder
			err := (&app{stderr: &stderr}).reviewUsers(c.users, extension{topic: "t", force: force})
			if (err != nil) != (c.refused && !force) || !strings.Contains(fmt.Sprint(err, &stderr), c.text) {
				t.Errorf("%q with force=%t: got %v and %q", c.text, force, err, &stderr)
			}
		}
	}
}
