package delivery

import (
	"fmt"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// publishDelayed commits a message that has to wait.
func (r *rig) publishDelayed(partition uint16, value string, delay time.Duration) {
	rec := wal.Record{
		Sequence: wal.Sequence(len(r.store.records[partition]) + 1), ProducerID: 9, ProducerSeq: 1, TimestampMs: r.wallMs,
		LeaderEpoch: r.epoch, DelayMs: uint32(delay.Milliseconds()), Value: []byte(value),
	}
	r.store.records[partition] = append(r.store.records[partition], rec)
	r.round(wal.TestRun{Stream: wal.StreamID{Kind: wal.Messages, Topic: rigTopic, Partition: partition}, Records: []wal.Record{rec}})
	r.turn()
}

func wantValues(t *testing.T, ms []protocol.Msg, want ...string) {
	t.Helper()
	if len(ms) != len(want) {
		t.Fatalf("%d messages, want %q", len(ms), want)
	}
	for i, m := range ms {
		if string(m.Value) != want[i] || m.Attempt != 1 {
			t.Fatalf("message %d is %q, attempt %d, want %q", i, m.Value, m.Attempt, want[i])
		}
	}
}

func TestDelivery_DelayedMessageArrivesOnTimeAndBlocksNoOthers(t *testing.T) {
	r := newRig(t, 1, nil)
	cl, _ := r.subscribe(rigGroup, true, nil)
	r.publishDelayed(0, "in a minute", time.Minute)
	r.publishDelayed(0, "in a second", time.Second)
	r.publish(0, []byte("now"))
	now := cl.take()
	wantValues(t, now, "now")
	r.commit()
	if s := r.s.groups[rigGroup].readerSets[0].readers[0].cur.Stats(); s.Deferred != 2 || s.InFlight != 1 || s.Floor != 0 {
		t.Errorf("%+v", s)
	}
	r.advanceTime(990 * time.Millisecond)
	wantValues(t, cl.take())
	r.advanceTime(50 * time.Millisecond)
	ms := cl.take()
	wantValues(t, ms, "in a second")
	cl.ack(&ms[0], 0)
	cl.ack(&now[0], 0)
	r.turn()
	r.commit()
	r.advanceTime(58 * time.Second)
	wantValues(t, cl.take())
	r.advanceTime(2 * time.Second)
	ms = cl.take()
	wantValues(t, ms, "in a minute")
	cl.ack(&ms[0], protocol.AckFlagCumulative)
	r.turn()
	r.commit()
	r.advanceTime(time.Second)
	wantValues(t, cl.take())
}

// A restart delivers a deferred message neither early nor late, whether or not its DEFER was committed.
func TestDelivery_ADelayOutlastsARestart(t *testing.T) {
	for _, recorded := range []bool{true, false} {
		t.Run(fmt.Sprintf("recorded %t", recorded), func(t *testing.T) {
			r := newRig(t, 1, nil)
			cl, _ := r.subscribe(rigGroup, true, nil)
			r.publishDelayed(0, "in a minute", time.Minute)
			wantValues(t, cl.take())
			if recorded {
				r.advanceTime(100 * time.Millisecond) // a record with only deliveries is postponed
				r.commit()
			}
			r.advanceTime(20 * time.Second)
			r.restart()
			cl, _ = r.subscribe(rigGroup, true, nil)
			r.completeReads()
			wantValues(t, cl.take())
			r.advanceTime(39 * time.Second)
			r.completeReads()
			wantValues(t, cl.take())
			r.advanceTime(2 * time.Second)
			r.completeReads()
			wantValues(t, cl.take(), "in a minute")
		})
	}
}

// A clock that is set back makes a delay no longer than it is.
func TestDelivery_SettingTheWallClockBackDoesNotExtendADelay(t *testing.T) {
	r := newRig(t, 1, nil)
	r.publishDelayed(0, "in a minute", time.Minute)
	r.wallMs -= 3_600_000
	cl, _ := r.subscribe(rigGroup, true, nil)
	r.completeReads()
	wantValues(t, cl.take())
	r.advanceTime(61 * time.Second)
	r.completeReads()
	wantValues(t, cl.take(), "in a minute")
}

func TestDelivery_AnOrderedGroupWaitsForADelayedMessage(t *testing.T) {
	r := newRig(t, 1, nil)
	cl, _ := r.subscribe(rigGroup, true, nil)
	o := ledger.DefaultOptions()
	o.Ordered = true
	r.s.groups[rigGroup].readerSets[0].readers[0].cur.Configure(&o)
	r.publishDelayed(0, "first", time.Minute)
	r.publish(0, []byte("second"))
	wantValues(t, cl.take())
	r.advanceTime(61 * time.Second)
	ms := cl.take()
	wantValues(t, ms, "first")
	cl.ack(&ms[0], 0)
	r.turn()
	r.commit()
	wantValues(t, cl.take(), "second")
}

// Leases and retries stop while nothing can be committed, but delays keep running.
func TestDelivery_DelayElapsesWhileTheLeaseClockIsStopped(t *testing.T) {
	r := newRig(t, 1, nil)
	cl, _ := r.subscribe(rigGroup, true, nil)
	r.publishDelayed(0, "in a minute", time.Minute)
	r.publishDelayed(0, "in ten seconds", 10*time.Second)
	r.commit()
	r.freeze("no quorum")
	r.advanceTime(9 * time.Second)
	wantValues(t, cl.take())
	r.advanceTime(1100 * time.Millisecond)
	wantValues(t, cl.take(), "in ten seconds") // what is committed is delivered all the same
	r.advanceTime(10 * time.Second)
	// Committed at last, and deferred by a clock that is 20 s behind.
	r.publishDelayed(0, "in half a minute", 30*time.Second)
	r.advanceTime(20 * time.Second)
	r.freeze("")
	wantValues(t, cl.take())
	r.advanceTime(9 * time.Second)
	wantValues(t, cl.take())
	r.advanceTime(1100 * time.Millisecond)
	wantValues(t, cl.take(), "in half a minute")
	r.advanceTime(9700 * time.Millisecond)
	wantValues(t, cl.take())
	r.advanceTime(time.Second)
	wantValues(t, cl.take(), "in a minute")
}

// The next leader learns of delays from records and snapshots, which may be written long after the message was
// deferred.
func TestDelivery_LateRecordOrSnapshotDoesNotExtendADelay(t *testing.T) {
	for name, while := range map[string]func(r *rig){
		"a snapshot": func(r *rig) {
			r.publishDelayed(0, "in a minute", time.Minute)
			r.advanceTime(100 * time.Millisecond)
			r.commit()
			r.freeze("no quorum")
			r.advanceTime(50 * time.Second)
			r.s.Close()
		},
		"a record": func(r *rig) {
			for range maxLedgerRecordsInFlight { // the records before it
				r.withoutCommitting(func() { r.publish(0, []byte("other")) })
				r.advanceTime(30 * time.Millisecond)
			}
			if len(r.journal.proposals) != maxLedgerRecordsInFlight {
				t.Fatalf("%d proposals are under way", len(r.journal.proposals))
			}
			r.withoutCommitting(func() { r.publishDelayed(0, "in a minute", time.Minute) })
			r.freeze("no quorum")
			r.advanceTime(50 * time.Second)
			r.freeze("")
			r.commit()
			r.advanceTime(100 * time.Millisecond)
			r.commit()
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, 1, nil)
			r.subscribe(rigGroup, true, nil)
			while(r)
			r.restart()
			cl, _ := r.subscribe(rigGroup, true, nil)
			r.completeReads()
			for _, m := range cl.take() { // the others: nobody has acknowledged them
				if string(m.Value) != "other" {
					t.Errorf("%q came after 50 s", m.Value)
				}
			}
			r.advanceTime(11 * time.Second)
			r.completeReads()
			wantValues(t, cl.take(), "in a minute")
		})
	}
}

// withoutCommitting calls do, and keeps it from committing the ledger records that are already proposed.
func (r *rig) withoutCommitting(do func()) {
	kept := r.journal.proposals
	r.journal.proposals = nil
	do()
	r.journal.proposals = append(kept, r.journal.proposals...)
}

// Timestamps never decrease, so they stay in the future after the clock was briefly ahead. A message that was delivered
// once does not wait for its delay again, even under a new leader.
func TestDelivery_ElapsedDelayIsNotRepeatedAfterARestart(t *testing.T) {
	const year = 365 * 24 * 3_600_000
	r := newRig(t, 1, nil)
	r.wallMs += year
	r.publishDelayed(0, "in an hour", time.Hour)
	r.wallMs -= year
	cl, _ := r.subscribe(rigGroup, true, nil)
	r.advanceTime(time.Second)
	r.commit()
	r.advanceTime(time.Hour)
	wantValues(t, cl.take(), "in an hour")
	r.advanceTime(time.Second)
	r.commit()
	for range 3 {
		r.wallMs -= 3_600_000
		r.restart()
		cl, _ = r.subscribe(rigGroup, true, nil)
		r.completeReads()
		wantValues(t, cl.take(), "in an hour")
	}
}

// A message that a leaving member returns does not wait for its delay again either.
func TestDelivery_AnOverdueMessageThatIsReturnedComesAtOnce(t *testing.T) {
	r := newRig(t, 1, nil)
	r.publishDelayed(0, "in an hour", time.Hour)
	r.advanceTime(2 * time.Hour)
	cl, s := r.subscribe(rigGroup, true, nil)
	r.completeReads()
	wantValues(t, cl.take(), "in an hour")
	r.advanceTime(time.Second)
	r.commit()
	r.wallMs -= 90 * 60_000
	r.s.CloseSub(s, true)
	cl, _ = r.subscribe(rigGroup, true, nil)
	r.completeReads()
	wantValues(t, cl.take(), "in an hour")
}

// If other groups' delayed messages leave no space to defer more, a group still gets the messages without a delay.
func TestDelivery_DelaysOfOtherGroupsDoNotBlockUndelayedMessages(t *testing.T) {
	r := newRig(t, 25, func(o *Config) { o.MaxOpenMessages = 4000 })
	r.addGroup(2, protocol.StartEarliest)
	cl, s := r.subscribe(rigGroup, true, nil)
	for i := range uint16(24) { // it has partition 0 only
		r.s.RevokePartition(rigGroup, s.Member, i+1, s.Client.ID()*100+uint64(i+1), true)
	}
	for range 300 {
		r.publishDelayed(0, "in a week", 7*24*time.Hour)
	}
	r.advanceTime(time.Second)
	r.commit()
	for p := range uint16(24) {
		for range 200 {
			r.publishDelayed(p+1, "in a week", 7*24*time.Hour)
		}
	}
	r.subscribe(2, true, nil)
	r.advanceTime(time.Second)
	r.commit()
	r.publish(0, []byte("now"))
	r.advanceTime(time.Second)
	wantValues(t, cl.take(), "now")
	r.publishDelayed(0, "in a minute", time.Minute) // there is no space to defer it
	r.publish(0, []byte("behind"))
	r.advanceTime(time.Second)
	wantValues(t, cl.take())
	r.advanceTime(time.Minute)
	wantValues(t, cl.take(), "in a minute", "behind")
	r.advanceTime(7 * 24 * time.Hour)
	r.commit()
	r.completeReads()
	if n := len(cl.take()); n == 0 {
		t.Error("nothing comes when the delayed messages are due")
	}
}

// A message may be due in 40 days. A deleted group that had no space to defer it must not stay in memory until then.
func TestDelivery_DeletedGroupsLeaveNoDelayTimers(t *testing.T) {
	r := newRig(t, 1, func(o *Config) { o.MaxOpenMessages = 100 })
	r.subscribe(rigGroup, true, nil)
	for range 200 {
		r.publishDelayed(0, "in 30 days", 30*24*time.Hour)
	}
	r.advanceTime(time.Second)
	r.commit()
	for id := range uint16(20) {
		r.addGroup(id+2, protocol.StartEarliest)
		_, s := r.subscribe(id+2, true, nil)
		r.advanceTime(time.Second)
		r.commit()
		r.s.CloseSub(s, true)
		r.s.OnGroupDeleted(id + 2)
	}
	r.advanceTime(time.Hour)
	if n := len(r.d.readerWakeups); n > 1 {
		t.Errorf("%d readers wait for %v", n, r.d.readerWakeups.NextDeadline()-r.d.monotonicNow)
	}
}
