package engine

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

const year = 365 * 24 * time.Hour

// wrongClock is a host's clock that a test can step.
type wrongClock struct{ shift atomic.Int64 }

var processStart = time.Now().Add(-time.Hour)

func (c *wrongClock) set(shift time.Duration) { c.shift.Store(int64(shift)) }
func (c *wrongClock) Now() time.Duration      { return time.Since(processStart) }
func (c *wrongClock) WallMs() uint64 {
	return uint64(time.Now().Add(time.Duration(c.shift.Load())).UnixMilli())
}

func (p *peer) fill(topic, settings string) {
	p.t.Helper()
	if _, err := p.publishN(p.declare(topic, 1).TopicID, 0, 10); err != nil {
		p.t.Fatal(err)
	}
	if _, err := p.c.answer(p.t, p.post(settingsFrame(topic, settings))); err != nil {
		p.t.Fatal(err)
	}
}

const (
	keepsSixHours  = `{"retention_ms":21600000,"retention_unread":"delete"}`
	keepsOneSecond = `{"retention_ms":1000,"retention_unread":"delete"}`
)

// awaitRetention returns once retention has emptied a new topic, and so has also examined every other.
func awaitRetention(t *testing.T, e *Engine, topic string) {
	t.Helper()
	newPeer(t, e).fill(topic, keepsOneSecond)
	await.True(t, "retention empties "+topic, func() bool { return oldestRetained(t, e, topic) > 10 })
}

func clockOptions(t *testing.T) (Options, *wrongClock) {
	o, host := testOptions(t.TempDir()), new(wrongClock)
	o.Clock, o.RetentionEvery = host, 20*time.Millisecond
	return o, host
}

func TestEngine_AStepOfTheClockStampsNothingInTheFuture(t *testing.T) {
	t.Parallel()
	o, host := clockOptions(t)
	e := mustOpen(t, o)
	defer mustClose(t, e)
	host.set(year)
	newPeer(t, e).fill("orders", keepsOneSecond)
	await.True(t, "the skew is reported", func() bool { return e.ClockStatus().Skew > year-time.Minute })
	host.set(0)
	await.True(t, "the messages age by true time", func() bool { return oldestRetained(t, e, "orders") > 10 })
}

func TestEngine_ARestartWithAClockAheadRemovesNothing(t *testing.T) {
	t.Parallel()
	o, host := clockOptions(t)
	e := mustOpen(t, o)
	newPeer(t, e).fill("orders", keepsSixHours)
	host.set(30 * 24 * time.Hour)
	for restart := range 2 {
		mustClose(t, e)
		e = mustOpen(t, o)
		awaitRetention(t, e, fmt.Sprint("short", restart))
		if first := oldestRetained(t, e, "orders"); first != 1 {
			t.Errorf("after restart %d, the topic begins at %d", restart, first)
		}
	}
	mustClose(t, e)

	setTrueTime(t, &o, 30*24*time.Hour)
	e = mustOpen(t, o)
	defer mustClose(t, e)
	await.True(t, "a confirmed stop ages the messages", func() bool { return oldestRetained(t, e, "orders") > 10 })
}

func TestEngine_ReportsTimestampsInTheFutureUntilTheTopicIsRecreated(t *testing.T) {
	t.Parallel()
	o := testOptions(t.TempDir())
	setTrueTime(t, &o, year)
	e := mustOpen(t, o)
	newPeer(t, e).fill("orders", keepsOneSecond)
	mustClose(t, e)

	setTrueTime(t, &o, 0)
	e = mustOpen(t, o)
	defer mustClose(t, e)
	await.True(t, "the topic is reported", func() bool {
		future := e.ClockStatus().Future
		return len(future) == 1 && future[0].Name == "orders" && time.Until(future[0].Newest) > year-time.Hour
	})
	newPeer(t, e).remove("orders")
	awaitRetention(t, e, "orders")
	e.timekeeper.futureTimestampScanner.startScan(e)
	await.True(t, "the report ends", func() bool { return len(e.ClockStatus().Future) == 0 })
}

func TestEngine_OpensWithADamagedClockFile(t *testing.T) {
	t.Parallel()
	o := testOptions(t.TempDir())
	mustClose(t, mustOpen(t, o))
	path := filepath.Join(o.DataDir, clockFileName)
	if err := os.Truncate(path, 20); err != nil {
		t.Fatal(err)
	}
	mustClose(t, mustOpen(t, o))
	if _, err := readClockFile(path); err != nil {
		t.Errorf("the file was not replaced: %v", err)
	}
}

func trioWithClocks(t *testing.T) (*trio, map[replica.NodeID]*wrongClock) {
	hosts := map[replica.NodeID]*wrongClock{1: {}, 2: {}, 3: {}}
	return newTrio(t, func(o *NodeOptions) {
		o.Engine.Clock, o.Engine.RetentionEvery = hosts[o.Self], 20*time.Millisecond
	}), hosts
}

func (c *trio) fill(topic, settings string) {
	c.t.Helper()
	c.commitAll(c.declare(topic, 1).TopicID, 1, 10, 100)
	c.eventually("retention is set", func() bool {
		_, err := newNodePeer(c.t, c.nodes[c.leader()]).ask(protocol.OpDeclare, settingsFrame(topic, settings))
		return err == nil
	})
}

func TestNode_ALeaderWithAWrongClockKeepsTrueTime(t *testing.T) {
	t.Parallel()
	for _, shift := range []time.Duration{30 * 24 * time.Hour, -9 * time.Hour} {
		t.Run(shift.String(), func(t *testing.T) {
			t.Parallel()
			c, hosts := trioWithClocks(t)
			c.fill("before", keepsSixHours)
			wrong, other := followers(c.leader())
			c.waitStanding(other, replica.Voter)
			c.stop(wrong)
			hosts[wrong].set(shift)
			c.start(wrong)
			c.eventually("the skew is reported", func() bool {
				st := c.nodes[wrong].ClockStatus()
				return (st.Skew-shift).Abs() < time.Minute && c.nodes[wrong].Status().Unfit == reasonWrongClock
			})

			c.takeOver(wrong) // the others never campaign again
			c.fill("after", keepsSixHours)
			c.fill("short", keepsOneSecond)
			c.eventually("retention has run on every node", func() bool {
				return oldestRetained(t, c.nodes[wrong].Engine(), "short") > 10
			})
			for _, topic := range []string{"before", "after"} {
				if first := oldestRetained(t, c.nodes[wrong].Engine(), topic); first != 1 {
					t.Errorf("topic %s begins at %d", topic, first)
				}
			}
			if off := time.Since(c.nodes[wrong].WallClock().Now()).Abs(); off > time.Minute {
				t.Errorf("the leader's time is off by %v", off)
			}
		})
	}
}

func TestNode_ALeaderWhoseClockStepsHandsOver(t *testing.T) {
	t.Parallel()
	c, hosts := trioWithClocks(t)
	c.fill("orders", keepsSixHours)
	leader := c.leader()
	hosts[leader].set(2 * time.Minute)
	c.leader(leader)
	hosts[leader].set(0)
	c.eventually("the node is fit again", func() bool { return c.nodes[leader].Status().Unfit == 0 })
}

func TestNode_RemovalByAgePausesWhileTheOnlyTwoNodesDisagree(t *testing.T) {
	t.Parallel()
	c, hosts := trioWithClocks(t)
	c.fill("orders", keepsSixHours)
	leader := c.leader()
	wrong, away := followers(leader)
	c.waitStanding(wrong, replica.Voter)
	c.stop(away)
	hosts[wrong].set(30 * time.Second)
	c.eventually("both nodes pause", func() bool {
		return c.nodes[leader].ClockStatus().Paused && c.nodes[wrong].ClockStatus().Paused
	})
	c.fill("short", keepsOneSecond)
	oldest := func() uint64 { return oldestRetained(t, c.nodes[c.leader()].Engine(), "short") }
	time.Sleep(1500 * time.Millisecond)
	if first := oldest(); first > 1 {
		t.Errorf("the topic begins at %d", first)
	}
	c.start(away)
	c.eventually("removal resumes", func() bool { return oldest() > 10 })
}

// distantPeers delays the clock reports that a node sends.
type distantPeers struct {
	meshPeers
	delay time.Duration
}

func (p distantPeers) Clock(to replica.NodeID, c peerwire.Clock) {
	c.Sent -= p.delay
	p.meshPeers.Clock(to, c)
}

func TestNode_ReportsARoundTripThatIsTooLongForTheLease(t *testing.T) {
	t.Parallel()
	c := newTrio(t, func(o *NodeOptions) { o.Peers = distantPeers{o.Peers.(meshPeers), 500 * time.Millisecond} })
	c.eventually("the round trip is reported", func() bool {
		st := c.nodes[1].ClockStatus()
		return len(st.Peers) == 2 && st.Peers[0].RoundTrip > st.MaxRoundTrip && st.Peers[1].RoundTrip > st.MaxRoundTrip
	})
}

func TestEngine_WithoutAStoredTimeALongStopDoesNotAgeData(t *testing.T) {
	t.Parallel()
	const stop = 30 * 24 * time.Hour
	then := time.Now().Add(-stop)
	for name, prepare := range map[string]func(o *Options) error{
		"upgrade": func(o *Options) (err error) {
			for _, path := range o.globDataFiles("journal/*/*") {
				err = errors.Join(err, os.Chtimes(path, then, then))
			}
			return err
		},
		"restore": func(o *Options) error {
			receipt := fmt.Appendf(nil, `{"backup_created":%q}`, then.Format(time.RFC3339))
			return os.WriteFile(filepath.Join(o.DataDir, RestoreReceipt), receipt, 0o600)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := testOptions(t.TempDir())
			mustClose(t, mustOpen(t, o))
			if err := errors.Join(os.Remove(filepath.Join(o.DataDir, clockFileName)), prepare(&o)); err != nil {
				t.Fatal(err)
			}
			e := mustOpen(t, o)
			defer mustClose(t, e)
			lag := time.Since(time.UnixMilli(int64(e.WallClock().AgingMs(7 * 24 * time.Hour))))
			if (lag - stop).Abs() > time.Hour {
				t.Errorf("data ages by a time that lags %v, want %v", lag, stop)
			}
		})
	}
}
