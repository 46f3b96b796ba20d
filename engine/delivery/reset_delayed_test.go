package delivery

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/protocol"
)

// resetCounting resets the first group, which may take reads and pauses.
func (r *timerRig) resetCounting(to protocol.Reset) (got protocol.ResetPosition, err error) {
	r.t.Helper()
	answered := false
	to.Options |= protocol.ResetCountDelayed
	r.s.ResetGroup(rigGroup, to, func(p []protocol.ResetPosition, e error) {
		if answered, err = true, e; e == nil {
			got = p[0]
		}
	})
	for turns := 0; !answered; turns++ {
		if turns == 100 {
			r.t.Fatal("the reset is not answered")
		}
		r.turn()
		r.completeReads()
		r.s.RunPauseRequests()
		r.turn()
		r.commit()
	}
	return got, err
}

// replay resets the first group and checks that it keeps exactly the expected delayed messages that are due from
// sinceMs on.
func (r *timerRig) replay(to protocol.Reset, sinceMs uint64) (kept uint64) {
	r.t.Helper()
	g, preview := r.groups[0], to
	preview.Options |= protocol.ResetDryRun
	want, err := r.resetCounting(preview)
	if err != nil {
		r.t.Fatal(err)
	}
	before := g.expected
	r.expectFrom(g, want.To+1)
	for seq := range before {
		if rec := &r.store.records[0][seq-1]; seq <= want.To && rec.DelayMs > 0 && dueMs(rec) >= sinceMs {
			g.expected[seq] = true
			kept++
		}
	}
	if got, err := r.resetCounting(to); err != nil || got != want || got.KeptDelayed != kept || got.DroppedDelayed != 0 {
		r.t.Fatalf("the reset gave %+v, %v and its preview %+v; want %d kept", got, err, want, kept)
	}
	return kept
}

// drain lets all delays pass, and checks that the first group gets the expected messages and nothing else.
func (r *timerRig) drain() {
	r.t.Helper()
	r.advanceTime(48 * time.Hour)
	for idle := 0; idle < 3; idle++ {
		r.advanceTime(noMemoryRetryDelay)
		if r.completeReads()+r.consume()+len(r.journal.proposals) > 0 {
			idle = 0
		}
		r.commit()
	}
	r.wantSums()
	if g := r.stats(); len(r.groups[0].expected) != 0 || g.Lag != 0 || g.Waiting != 0 || r.trouble != "" {
		r.t.Fatalf("the group is owed %v and has %+v; ledger: %v", r.groups[0].expected, g, r.d.ledger.fatalErr)
	}
}

func TestReset_ReplayKeepsDelayedMessages(t *testing.T) {
	for _, history := range []string{"reached", "not reached", "restarted", "checkpointed", "due meanwhile"} {
		t.Run(history, func(t *testing.T) {
			r := newTimerRig(t)
			if history == "not reached" {
				r.s.groups[rigGroup].paused = true
			}
			for i := range 100 {
				r.publish(time.Duration(i%3) * time.Hour)
			}
			r.advanceTime(time.Minute)
			since := r.wallMs
			r.publish(0)
			r.consume()
			r.commit()
			r.s.groups[rigGroup].paused = true
			if history == "due meanwhile" {
				r.advanceTime(90 * time.Minute)
			}
			if kept := r.replay(protocol.Reset{To: protocol.ResetTime, Value: since}, since); kept != 66 {
				t.Fatalf("%d messages are kept, want 66", kept)
			}
			if history == "checkpointed" {
				r.d.saveCursorCheckpoint(r.d.ledger)
			}
			if history == "restarted" || history == "checkpointed" {
				r.crash()
			}
			r.s.OnGroupConfigured(rigGroup) // resumes it
			r.turn()
			r.completeReads()
			r.consume()
			r.drain()
		})
	}
}

func TestReset_ToASequenceKeepsWhatBecameDueWithoutAConsumer(t *testing.T) {
	r := newTimerRig(t)
	for i := range 10 {
		r.publish(time.Duration(i%2) * time.Minute)
	}
	r.settle()
	r.s.groups[rigGroup].paused = true
	r.advanceTime(time.Hour)
	if kept := r.replay(protocol.Reset{To: protocol.ResetSequence, Value: 9}, 0); kept != 4 {
		t.Fatalf("%d messages are kept, want 4", kept)
	}
	r.s.OnGroupConfigured(rigGroup)
	r.drain()
}

func TestReset_CountsTheDelayedMessagesThatItDrops(t *testing.T) {
	for _, to := range []protocol.Reset{
		{To: protocol.ResetLatest},
		{To: protocol.ResetSequence, Value: 1000, Options: protocol.ResetDropDelayed},
	} {
		r := newTimerRig(t)
		for i := range 200 {
			r.publish(time.Duration(i%2) * time.Hour)
			if i == 100 {
				r.settle()
				r.runRetention(false)
				r.s.groups[rigGroup].paused = true
			}
		}
		for _, dry := range []uint8{protocol.ResetDryRun, 0} {
			to := to
			to.Options |= dry
			if got, err := r.resetCounting(to); err != nil || got.DroppedDelayed != 100 || got.KeptDelayed != 0 || got.Uncounted {
				t.Fatalf("%+v gave %+v, %v; want 100 dropped", to, got, err)
			}
		}
		clear(r.groups[0].expected)
		r.s.OnGroupConfigured(rigGroup)
		r.drain()
	}
}

func TestReset_UnreadableMessagesStopAReplayButNotASkip(t *testing.T) {
	r := newTimerRig(t)
	r.publish(time.Hour)
	r.settle()
	r.crash() // empties the tail
	r.store.err = errors.New("bad sector")
	if _, err := r.resetCounting(protocol.Reset{To: protocol.ResetSequence, Value: 2}); !errors.Is(err, protocol.CodeInternal) {
		t.Fatalf("the replay gave %v", err)
	}
	if got, err := r.resetCounting(protocol.Reset{To: protocol.ResetLatest}); err != nil || got.From != 0 || !got.Uncounted {
		t.Fatalf("the skip gave %+v, %v", got, err)
	}
}

func TestReset_RefusesToKeepMoreThanFitsARecord(t *testing.T) {
	const spans = ledger.MaxKeptParts + 1
	r := newTimerRig(t)
	r.s.groups[rigGroup].paused = true
	for range spans {
		r.publish(time.Hour)
		r.publish(0)
	}
	to := protocol.Reset{To: protocol.ResetSequence, Value: 2 * spans}
	r.replay(to, 0)
	r.wantSums()
}

func TestReset_RandomReplaysLoseAndRepeatNoDelayedMessage(t *testing.T) {
	var kept uint64
	for seed := range uint64(30) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r, rng := newTimerRig(t), rand.New(rand.NewPCG(seed, 1))
			began := r.wallMs
			for range 100 {
				switch n := rng.IntN(20); {
				case n < 9:
					for range 1 + rng.IntN(8) {
						r.publish(time.Duration(rng.IntN(3)*rng.IntN(1<<(10+seed%6))) * time.Millisecond)
					}
				case n < 13:
					r.advanceTime(time.Duration(rng.IntN(600)) * time.Millisecond)
					r.settle()
				case n < 16:
					r.runRetention(false)
				case n < 17:
					r.crash()
				default:
					r.settle()
					since := began + rng.Uint64N(r.wallMs-began+1)
					kept += r.replay(protocol.Reset{To: protocol.ResetTime, Value: since}, since)
					r.settle()
				}
			}
			r.settle()
			r.drain()
		})
	}
	if kept == 0 {
		t.Error("no reset kept a message")
	}
}
