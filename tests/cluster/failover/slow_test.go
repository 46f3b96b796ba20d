package failover

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/internal/testkit/clientapp"
)

const (
	// slowTime outlasts the silence after which a client looks for another leader, and a consumer's heartbeat interval.
	slowTime = 4 * time.Second
	// distantDelay makes a round trip as long as the default lease.
	distantDelay = 500 * time.Millisecond
	// maxFloodBytes bounds what a flood stores on each node.
	maxFloodBytes = 128 << 20
)

// slowdowns last for slowTime.
var slowdowns = []struct {
	name string
	run  func(tb *table)
}{
	{"a saturated cluster", func(tb *table) { tb.flood() }},
	{"a leader that serves no client", func(tb *table) { tb.slowCables(cableState{stalled: true}, tb.leader) }},
	{"distant clients", func(tb *table) { tb.slowCables(cableState{delay: distantDelay}, 0, 1, 2) }},
	{"paused clients", func(tb *table) {
		tb.signalApps(syscall.SIGSTOP)
		time.Sleep(slowTime)
		tb.signalApps(syscall.SIGCONT)
	}},
}

func TestSlowLeader_NoClientReconnectsAndNoGroupRebalances(t *testing.T) {
	tb := newTable(startRig(t, buildKit(t), false))
	tb.awaitWatchers(tb.start(sessionRoles))
	tb.start(otherRoles)
	tb.keepSending()
	logged, members := tb.logLengths(), tb.memberships()
	for _, s := range slowdowns {
		s.run(tb)
		tb.each(slices.Concat(sessionRoles, otherRoles), func(w *row, role clientapp.Role) {
			check(t, tb.awaitWork(w, role))
			for _, line := range w.apps[role].Log()[logged[w.apps[role]]:] {
				if role != clientapp.FollowerReader || !followsRefusal(line) {
					t.Errorf("with %s, %s/%s logged: %s", s.name, w.name, role, line.Text)
				}
			}
		})
		if now := tb.memberships(); !maps.Equal(now, members) {
			t.Errorf("with %s, the groups changed from\n%v\nto\n%v", s.name, members, now)
		}
		if t.Failed() {
			return
		}
	}
	tb.finish()
}

// followsRefusal reports whether a reader has logged the refusal of a follower that has fallen behind, or what follows
// from one. It is then the node that sends the reader away. An outage with another cause has a line of its own.
func followsRefusal(line clientapp.Line) bool {
	return slices.ContainsFunc([]string{
		"FETCH: STALE_LEADER_EPOCH", "FETCH: CATCHUP_REQUIRED", "reading from a node that may lack", "connected again",
	}, func(part string) bool { return strings.Contains(line.Text, part) })
}

// memberships describes each group by its epochs, and by its member's id and connection.
func (tb *table) memberships() map[string]string {
	tb.t.Helper()
	groups := map[string]string{}
	tb.each([]clientapp.Role{clientapp.Consumer, idleConsumer, clientapp.Worker}, func(w *row, role clientapp.Role) {
		spec := w.specFor(role)
		var report stat.Report
		check(tb.t, tb.Node(tb.leader).FetchJSON("/stats?topic="+spec.Topic+"&group="+spec.Group, &report))
		if len(report.Groups) != 1 || len(report.Groups[0].Members) != 1 {
			tb.t.Fatalf("%s/%s: want one group with one member, got %+v", w.name, role, report.Groups)
		}
		g := report.Groups[0]
		groups[w.name+"/"+string(role)] = fmt.Sprintf("epochs %d and %d, member %d at %s",
			g.MembershipEpoch, g.AssignmentEpoch, g.Members[0].Member, g.Members[0].Addr)
	})
	return groups
}

func (tb *table) slowCables(state cableState, ids ...int) {
	tb.setCables(state, ids...)
	tb.giveWorkToRunningClients()
	time.Sleep(slowTime)
	tb.setCables(cableState{}, ids...)
}

func (tb *table) signalApps(s syscall.Signal) {
	for _, w := range tb.rows {
		for _, app := range w.apps {
			check(tb.t, app.Signal(s))
		}
	}
}

// flood publishes as fast as the cluster takes it.
func (tb *table) flood() {
	const topic, valueBytes = "flood", 16
	tb.createTopic(topic, false)
	tb.withClient(func(c *client.Client) {
		p, err := c.NewProducer(tb.ctx, topic, client.ProducerOptions{})
		check(tb.t, err)
		ctx, cancel := context.WithTimeout(tb.ctx, slowTime)
		defer cancel()
		record := client.Record{Value: make([]byte, valueBytes)}
		for sent := 0; sent < maxFloodBytes && ctx.Err() == nil; sent += valueBytes {
			check(tb.t, p.SendFunc(tb.ctx, record, func(client.Result, error) {}))
		}
		check(tb.t, p.Close(tb.ctx))
	})
}
