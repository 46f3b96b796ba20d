package leaderless

import (
	"fmt"
	"testing"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// node has sequences oldest to last in every partition, stored at time 0, and responds with two messages at a time.
type node struct {
	oldest, last uint64
	delays       map[uint64]uint32
}

// drain returns what b hands out while the client's clock says estimateMs and the broker's nowMs.
func (n node) drain(b *Backlog, estimateMs, nowMs uint64) (got string) {
	for range 20 {
		r, ok := b.Next(estimateMs)
		if !ok {
			break
		}
		result := protocol.FetchResult{Start: max(r.First, n.oldest), Last: n.last, NowMs: nowMs}
		var messages []batch.Stored
		for seq := result.Start; seq <= min(result.Start+1, n.last); seq++ {
			messages = append(messages, batch.Stored{Sequence: seq, DelayMs: n.delays[seq]})
		}
		for _, m := range b.Take(&result, messages) {
			got += fmt.Sprintf("%d/%d ", r.Partition, m.Sequence)
		}
	}
	return got
}

func span(partition uint16, first, last uint64) protocol.UnsettledRange {
	return protocol.UnsettledRange{Partition: partition, First: first, Last: last}
}

func TestBacklog_KeepsPartitionOrderAndSkipsWhatIsSettledOrGone(t *testing.T) {
	b := New([]protocol.UnsettledRange{span(0, 1, 1), span(0, 3, 5), span(0, 8, 8), span(1, 1, 3), span(1, 9, 20)})
	if got, want := (node{oldest: 2, last: 9}).drain(b, 0, 0), "1/2 1/3 0/3 0/4 1/9 0/5 0/8 "; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if r, ok := b.Next(0); ok {
		t.Errorf("%v is left", r)
	}
}

func TestBacklog_HandsOutDelayedMessagesOnceAndNeverEarly(t *testing.T) {
	n := node{last: 6, delays: map[uint64]uint32{1: 100, 2: 100, 4: 50}}
	b := New([]protocol.UnsettledRange{span(0, 1, 6)})
	for _, step := range []struct {
		estimateMs, nowMs uint64
		want              string
	}{
		{0, 0, "0/3 0/5 0/6 "},
		{500, 50, ""}, // the client's clock runs ahead
		{51, 51, "0/4 "},
		{101, 101, "0/1 0/2 "},
		{500, 500, ""},
	} {
		if got := n.drain(b, step.estimateMs, step.nowMs); got != step.want {
			t.Errorf("at %d ms: got %q, want %q", step.nowMs, got, step.want)
		}
	}
}

func TestBacklog_OneResponseCrossesManyGaps(t *testing.T) {
	b := New([]protocol.UnsettledRange{span(0, 1, 12_000)})
	messages := []batch.Stored{{Sequence: 5000}, {Sequence: 10_000}, {Sequence: 15_000}}
	if due := b.Take(&protocol.FetchResult{Start: 5000, Last: 15_000}, messages); len(due) != 2 {
		t.Errorf("%d messages are due", len(due))
	}
	if r, ok := b.Next(0); ok {
		t.Errorf("%v is left", r)
	}
}
