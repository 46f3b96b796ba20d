package client

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// onceBroker is a fakeBroker with the topic "jobs", which has grown from one partition to four. It numbers the
// messages of PUB_ONCE, and holds no ids.
type onceBroker struct {
	*fakeBroker
	stored uint64
	sizes  []int // of the requests
	// fault, unless nil, may refuse a request or close its connection.
	fault func(payload []byte) (refusal protocol.ErrorCode, hangUp bool)
}

func newOnceBroker(t *testing.T, fault func([]byte) (protocol.ErrorCode, bool)) *onceBroker {
	t.Helper()
	b := &onceBroker{fakeBroker: newFakeBroker(t), fault: fault}
	b.addTopic("jobs", 4)
	b.hook(b.respond)
	return b
}

func (b *onceBroker) respond(_ *fakeConn, op protocol.Op, payload []byte) (reply []byte, handled, hangUp bool) {
	var m protocol.PubOnce
	if op == protocol.OpPartitions {
		return (&protocol.PartitionsResult{Partitions: 1}).AppendOK(nil), true, false
	}
	if op != protocol.OpPubOnce {
		return nil, false, false
	}
	if err := m.Decode(payload); err != nil {
		b.tb.Error(err)
	}
	b.sizes = append(b.sizes, len(m.Messages))
	if b.fault != nil {
		switch code, hangUp := b.fault(payload); {
		case hangUp:
			return nil, true, true
		case code != 0:
			return protocol.AppendErr(nil, code, op, ""), true, false
		}
	}
	var result protocol.PubOnceResult
	for _, message := range m.Messages {
		outcome := protocol.OnceOutcome{Status: protocol.OnceTableFull}
		if !bytes.Contains(message.Batch, []byte("surplus")) {
			b.stored++
			outcome = protocol.OnceOutcome{Sequence: b.stored}
		}
		result.Outcomes = append(result.Outcomes, outcome)
	}
	return result.AppendOK(nil), true, false
}

func jobWithID(id string) Record { return Record{Properties: Properties{ID: id}} }

var forAnHour = OnceOptions{Window: time.Hour}

func TestPublishOnce_SplitsABatchAndKeepsItsOrder(t *testing.T) {
	b := newOnceBroker(t, nil)
	var records []Record
	for i := range 1200 {
		records = append(records, jobWithID(fmt.Sprint(i)))
	}
	records[1100].Value, records[1101].Value = make([]byte, 600<<10), make([]byte, 600<<10)
	records = append(records, jobWithID("surplus"))
	results, err := dialFake(t, b.fakeBroker).PublishOnceBatch(testContext(t), "jobs", records, forAnHour)
	if !errors.Is(err, ErrIDTableFull) || !errors.Is(results[1200].Err, protocol.CodeQuotaExceeded) {
		t.Fatalf("with a full table: %v", err)
	}
	for i, r := range results[:1200] {
		if r != (OnceResult{Sequence: uint64(i + 1)}) {
			t.Fatalf("record %d: %+v", i, r)
		}
	}
	b.inspect(func() {
		if got := fmt.Sprint(b.sizes); got != "[1000 101 100]" {
			t.Errorf("the requests have %s messages", got)
		}
	})
}

func TestPublishOnce_CallersShareARequestButNotItsRefusal(t *testing.T) {
	simulate(t, func(t *testing.T) {
		release := make(chan struct{})
		b := newOnceBroker(t, func(payload []byte) (protocol.ErrorCode, bool) {
			<-release
			if bytes.Contains(payload, []byte("refused")) {
				return protocol.CodeInvalidTopic, false
			}
			return 0, false
		})
		c, ctx := dialFake(t, b.fakeBroker), testContext(t)
		var wg sync.WaitGroup
		for _, id := range []string{"first", "second", "refused", "fourth"} {
			wg.Go(func() {
				if _, err := c.PublishOnce(ctx, "jobs", jobWithID(id), forAnHour); (err != nil) != (id == "refused") {
					t.Errorf("%s: %v", id, err)
				}
			})
			synctest.Wait()
		}
		close(release)
		wg.Wait()
		if got := fmt.Sprint(b.sizes); got != "[1 3 1 1 1]" {
			t.Errorf("the requests have %s messages", got)
		}
	})
}

func TestPublishOnce_ResendsOnlyWhileTheIDIsHeld(t *testing.T) {
	simulate(t, func(t *testing.T) {
		start, last := time.Now(), time.Duration(0)
		b := newOnceBroker(t, func([]byte) (protocol.ErrorCode, bool) {
			last = time.Since(start)
			return 0, true
		})
		c := dialFake(t, b.fakeBroker)
		_, err := c.PublishOnce(testContext(t), "jobs", jobWithID("a"), OnceOptions{Window: time.Second})
		if !errors.Is(err, ErrDeliveryTimeout) || last < 400*time.Millisecond || last > 500*time.Millisecond {
			t.Errorf("last sent after %v: %v", last, err)
		}
	})
}

func TestPublishOnce_WaitsForAQuotaUnlessItFailsFast(t *testing.T) {
	simulate(t, func(t *testing.T) {
		start := time.Now()
		b := newOnceBroker(t, func([]byte) (protocol.ErrorCode, bool) {
			if time.Since(start) < 2*time.Second {
				return protocol.CodeQuotaExceeded, false
			}
			return 0, false
		})
		c, opts := dialFake(t, b.fakeBroker), OnceOptions{Window: time.Second, FailFast: true}
		if _, err := c.PublishOnce(testContext(t), "jobs", jobWithID("a"), opts); !errors.Is(err, ErrNotStored) {
			t.Errorf("with FailFast: %v", err)
		}
		opts.FailFast = false
		if r, err := c.PublishOnce(testContext(t), "jobs", jobWithID("a"), opts); err != nil || r.Sequence != 1 {
			t.Errorf("without FailFast: %+v", r)
		}
	})
}

func TestPublishOnce_SaysWhatIsAllowed(t *testing.T) {
	large := jobWithID("a")
	large.Value = make([]byte, 1<<20)
	for _, c := range []struct {
		window time.Duration
		record Record
		want   string
	}{
		{0, jobWithID("a"), "1 second to 7 days"},
		{MinDedupWindow - 1, jobWithID("a"), "1 second to 7 days"},
		{MaxDedupWindow + 1, jobWithID("a"), "1 second to 7 days"},
		{MinDedupWindow, Record{}, "no id"},
		{MaxDedupWindow, jobWithID(strings.Repeat("a", 256)), "255"},
		{time.Hour, jobWithID("\xff"), "UTF-8"},
		{time.Hour, large, "1 MiB"},
	} {
		if err := (OnceOptions{Window: c.window}).Validate(c.record); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("got %v, want %q", err, c.want)
		}
	}
	for _, m := range []CancelTarget{{}, {ID: strings.Repeat("a", 256)}, {ID: "\xff"}, {ID: "a", Partition: 1}} {
		if err := m.Validate(); !errors.Is(err, ErrInvalidCancel) {
			t.Errorf("%+v: %v", m, err)
		}
	}
}
