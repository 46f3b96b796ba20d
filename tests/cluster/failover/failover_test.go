package failover

import (
	"errors"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/clientapp"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
)

// fault is a way in which the leader is lost.
type fault struct {
	name string
	// silent says that the clients' connections stay open.
	silent  bool
	usesTLS bool
	inject  func(r *rig)
}

var (
	killed         = fault{name: "killed", inject: (*rig).killLeader}
	frozen         = fault{name: "frozen", silent: true, inject: (*rig).freezeLeader}
	packetsDropped = fault{name: "packets-dropped-with-TLS", silent: true, usesTLS: true, inject: (*rig).dropLeadersPackets}
)

func (r *rig) killLeader() {
	r.Kill(r.leader)
	for _, c := range r.cables(r.leader) {
		c.close()
	}
}

func (r *rig) freezeLeader() { check(r.t, r.Node(r.leader).Signal(syscall.SIGSTOP)) }

func (r *rig) dropLeadersPackets() {
	for _, c := range r.cables(r.leader) {
		check(r.t, c.dropPackets())
	}
	r.peers.Isolate(r.leader, true)
}

func TestFailover_EveryClientResumesInOrderWithNothingLostOrStoredTwice(t *testing.T) {
	failOver(t, killed, packetsDropped)
}

func TestSoakFailover_EveryClientLeavesAFrozenLeader(t *testing.T) {
	testsize.Soak(t)
	failOver(t, frozen)
}

// failOver needs no clock to tell a client that hears of the election from one that searches after a timeout. A search
// needs a new connection, and the other nodes get none until every client has left the silent leader.
//
// A client that is replacing its watcher at that moment would fail. The tests of this package therefore run one at a
// time: this process carries every connection, and must not delay a response to WATCH by seconds.
func failOver(t *testing.T, faults ...fault) {
	kit := buildKit(t)
	for _, f := range faults {
		t.Run(f.name, func(t *testing.T) {
			tb := newTable(startRig(t, kit, f.usesTLS))
			tb.awaitWatchers(tb.start(sessionRoles))
			tb.start(otherRoles)
			tb.keepSending()

			logged := tb.logLengths()
			tb.setCables(cableState{held: f.silent}, tb.followers()...)
			f.inject(tb.rig)
			tb.giveWorkToRunningClients()
			tb.Leader(tb.followers()...)
			tb.dropLeaderFromBalancers()
			if f.silent {
				tb.awaitDepartures(logged)
			}
			tb.setCables(cableState{}, tb.followers()...)

			tb.finish()
			tb.Kill(tb.leader) // the fixture's last checks would wait for a frozen node
		})
	}
}

// logLengths returns the number of lines that each application has logged.
func (tb *table) logLengths() map[*clientapp.App]int {
	lengths := map[*clientapp.App]int{}
	for _, w := range tb.rows {
		for _, app := range w.apps {
			lengths[app] = len(app.Log())
		}
	}
	return lengths
}

// awaitDepartures waits until each client with a session has logged something more. That must name the new leader as
// the reason, and not a timeout.
func (tb *table) awaitDepartures(logged map[*clientapp.App]int) {
	tb.t.Helper()
	tb.each(sessionRoles, func(w *row, role clientapp.Role) {
		app := w.apps[role]
		err := app.Await(tb.ctx, "it has left the leader", func([]clientapp.Line) error {
			lines := app.Log()[logged[app]:]
			switch {
			case len(lines) == 0:
				return errors.New("it has logged nothing")
			case !slices.ContainsFunc(lines, namesElection):
				return await.Permanent(errors.New("it has not heard of the election"))
			default:
				return nil
			}
		})
		if err != nil {
			tb.t.Fatalf("%s/%s: %v", w.name, role, err)
		}
	})
}

func namesElection(line clientapp.Line) bool { return strings.Contains(line.Text, "epoch") }
