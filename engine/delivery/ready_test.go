package delivery

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/protocol"
)

// A PULL does not retry the partitions whose next messages exceed the credit. If it did, this test would take minutes.
func TestDelivery_PullsWithoutEnoughCreditAreCheapHoweverManyPartitionsWait(t *testing.T) {
	const partitions = 4096
	pulls := 1 << 15
	if testsize.Short(t) {
		pulls >>= 5
	}
	r := newRig(t, partitions, nil)
	for p := range uint16(partitions) {
		r.publish(p, make([]byte, 100))
	}
	cl, s := r.subscribe(rigGroup, false, func(s *Subscription) { s.WindowMessages, s.WindowBytes = 100, 99 })
	for range pulls {
		req := cl.pull(s, nil)
		r.turn()
		cl.wantResponse(req, protocol.CodeMessageExceedsCredit)
	}
	cl.credit(s, protocol.CreditSet, 100, 250)
	req := cl.pull(s, nil)
	r.turn()
	cl.wantResponse(req, nil)
	cl.want(2)
	for range pulls {
		req := cl.pull(s, nil)
		r.turn()
		cl.wantResponse(req, protocol.CodeNoCredit)
	}
	cl.credit(s, protocol.CreditAdd, 3, 150)
	req = cl.pull(s, nil)
	r.turn()
	cl.wantResponse(req, nil)
	cl.want(2)
}

// A PULL that finds nothing and does not wait must not visit every partition either.
func TestDelivery_EmptyPullsAreCheapHoweverManyPartitionsThereAre(t *testing.T) {
	fastest := func(partitions uint16) time.Duration {
		r := newRig(t, partitions, nil)
		cl, s := r.subscribe(rigGroup, false, nil)
		best := time.Hour
		for range 20 {
			start := time.Now()
			for range 50 {
				req := cl.pull(s, nil)
				r.turn()
				cl.wantResponse(req, nil)
			}
			best = min(best, time.Since(start))
		}
		return best
	}
	if one, many := fastest(1), fastest(1<<15); many > 20*one {
		t.Errorf("50 PULLs take %v with one partition and %v with many", one, many)
	}
}

func TestDelivery_SmallMessagesOfOtherPartitionsPassALargeOne(t *testing.T) {
	r := newRig(t, 3, nil)
	r.publish(0, make([]byte, 500))
	r.publish(1, make([]byte, 1000))
	r.publish(2, make([]byte, 10), make([]byte, 10))
	cl, s := r.subscribe(rigGroup, true, func(s *Subscription) { s.WindowMessages, s.WindowBytes = 10, 100 })
	for _, m := range cl.want(2) {
		if m.Partition != 2 {
			t.Fatalf("a message of partition %d came", m.Partition)
		}
	}
	if len(cl.errs) != 1 || !strings.Contains(string(cl.errs[0].Message), "partition 0 sequence 1 has 500 bytes") {
		t.Fatalf("pushed %+v", cl.errs)
	}
	r.turn()
	if len(cl.errs) != 1 {
		t.Fatalf("it is said again: %+v", cl.errs)
	}
	cl.credit(s, protocol.CreditSet, 10, 600)
	r.turn()
	if m := cl.want(1); m[0].Partition != 0 || len(cl.errs) != 2 || !strings.Contains(string(cl.errs[1].Message), "partition 1 sequence 1 has 1000 bytes") {
		t.Fatalf("got %+v, pushed %+v", m, cl.errs)
	}
	// One that is taken away meanwhile is not waited for.
	r.s.RevokePartition(rigGroup, 0, 1, s.consumer.readers[slices.IndexFunc(s.consumer.readers, func(rd *groupReader) bool { return rd.part.id == 1 })].ownershipEpoch, true)
	if n := len(s.consumer.creditWaiters); n != 0 {
		t.Fatalf("%d partitions wait for credit", n)
	}
}

// Small messages pass a large one, but not until the end of their partition's backlog.
func TestDelivery_ALargeMessageGetsItsTurn(t *testing.T) {
	r := newRig(t, 3, nil)
	const small, window, backlog = 100, 1000, 200
	for range backlog {
		r.publish(0, make([]byte, small))
	}
	r.publish(1, make([]byte, 600))
	r.publish(2, make([]byte, 900))
	cl, s := r.subscribe(rigGroup, true, func(s *Subscription) { s.WindowMessages, s.WindowBytes = 1000, window })
	passed := map[uint16]int{}
	var got []protocol.Msg
	for n := 0; len(passed) < 2; {
		if got = append(got, cl.take()...); len(got) == 0 {
			t.Fatalf("nothing comes any more behind %d small messages; large ones: %v", n, passed)
		}
		m := got[0]
		got = got[1:]
		if n++; m.Partition != 0 {
			n--
			passed[m.Partition] = n
		}
		cl.credit(s, protocol.CreditAdd, 1, uint32(len(m.Value))) // in the smallest pieces
		r.turn()
	}
	if passed[1] > 4*window/small || passed[2] > 8*window/small {
		t.Errorf("large messages of these partitions came behind so many of %d small ones: %v", backlog, passed)
	}
}

// A member that waits for more messages before it is done with the first gets them.
func TestDelivery_CreditReservationTimesOutIfNoCreditReturns(t *testing.T) {
	r := newRig(t, 2, nil)
	const small, window = 100, 1000
	for range 100 {
		r.publish(0, make([]byte, small))
	}
	r.publish(1, make([]byte, window))
	cl, s := r.subscribe(rigGroup, true, func(s *Subscription) { s.WindowMessages, s.WindowBytes = 1000, window })
	got := 0
	for {
		msgs := cl.take()
		if len(msgs) == 0 {
			break
		}
		for range msgs {
			if got++; got > 1 { // it keeps the first
				cl.credit(s, protocol.CreditAdd, 1, small)
			}
			r.turn()
		}
	}
	if got < window/small || got == 100 {
		t.Fatalf("%d messages came before the others had to wait", got)
	}
	r.now += creditReserveTimeout - time.Millisecond
	r.turn()
	cl.want(0)
	r.now += time.Second
	r.turn()
	if len(cl.take()) == 0 {
		t.Error("nothing comes any more")
	}
}

func TestDelivery_PullWaitsForSmallMessagesOnDiskBesideALargeOne(t *testing.T) {
	r := newRig(t, 2, func(o *Config) { o.TailCacheBytes = 1 })
	r.publishToDisk(1, 3, 10)
	r.publish(0, make([]byte, 500))
	for name, credit := range map[string]struct{ window, used uint64 }{"beyond the window": {100, 0}, "beyond the credit": {600, 200}} {
		cl, s := r.subscribe(rigGroup, false, func(s *Subscription) { s.WindowBytes = credit.window })
		s.consumer.credit.charge(creditAmount{1, credit.used})
		req := cl.pull(s, nil)
		r.turn()
		if err := cl.response(req); !errors.Is(err, errNoResponse) {
			t.Fatalf("%s: answered with %v while the others are being read", name, err)
		}
		r.completeReads()
		cl.wantResponse(req, nil)
		cl.want(3)
		s.EndedCode = protocol.CodeUnknownMember
		r.s.CloseSub(s, true)
		r.turn()
		r.commit()
	}
}

func TestReset_ConcurrentResetsAreLimited(t *testing.T) {
	r := newRig(t, 2, nil)
	answered := map[string]int{}
	for range maxResets + 10 {
		r.s.ResetGroup(rigGroup, protocol.Reset{Partition: protocol.AnyPartition}, func(_ []protocol.ResetPosition, err error) {
			code, _ := protocol.CodeOf(err)
			answered[code.Error()]++
		})
	}
	if n := answered[protocol.CodeBackpressure.Error()]; n != 10 || len(answered) != 1 {
		t.Fatalf("answered %v", answered)
	}
	r.turn()
	r.commit()
	if r.s.activeResetCount != 0 || len(answered) != 2 {
		t.Fatalf("%d resets are under way, answered %v", r.s.activeResetCount, answered)
	}
}
