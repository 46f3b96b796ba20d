package port

import (
	"fmt"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
)

type numberedClient struct {
	Client
	id uint64
}

func (c numberedClient) ID() uint64 { return c.id }

type message interface{ AppendFrame([]byte) []byte }

func split(m message) (protocol.Op, []byte) {
	frame := m.AppendFrame(nil)
	return protocol.Op(frame[protocol.LengthSize]), frame[protocol.HeaderSize:]
}

// The table's offsets must agree with the protocol's encoders.
func TestLayout_FindsThePartitionOfEveryRequestThatNamesOne(t *testing.T) {
	const topic, partition = 0x0102, 0x0304
	layout := LoopLayout{JournalCount: 2, JournalOf: func(t, p uint16) int { return int(t)<<16 | int(p) }}
	checked := map[protocol.Op]bool{}
	for _, m := range []message{
		&protocol.Ack{TopicID: topic, Partition: partition},
		&protocol.Nack{TopicID: topic, Partition: partition},
		&protocol.AckRanges{TopicID: topic, Partition: partition},
		&protocol.Prefetched{TopicID: topic, Partition: partition},
		&protocol.Fetch{TopicID: topic, Partition: partition},
		&protocol.Query{TopicID: topic, Partition: partition},
		&protocol.TxPrepare{TopicID: topic, Partition: partition},
		&protocol.TxEnd{TopicID: topic, Partition: partition},
		&protocol.Settle{TopicID: topic, Partition: partition, Group: "g"},
		&protocol.PubOnce{TopicID: topic, Partition: partition},
		&protocol.Cancel{TopicID: topic, Partition: partition},
		&protocol.Delayed{TopicID: topic, Partition: partition},
		&protocol.Cancelled{TopicID: topic, Partition: partition},
	} {
		op, payload := split(m)
		checked[op] = true
		if got := layout.LoopOf(nil, op, payload); got != topic<<16|partition {
			t.Errorf("%v: found topic and partition %#x", op, got)
		}
		if got := layout.LoopOf(nil, op, payload[:dispatchRulesByOp[op].partitionOffset+1]); got != 0 {
			t.Errorf("%v: a truncated request went to loop %d", op, got)
		}
	}
	for op, r := range dispatchRulesByOp {
		if r.partitionOffset != 0 && !checked[protocol.Op(op)] {
			t.Errorf("%v names a partition and is not checked", protocol.Op(op))
		}
	}
}

// recorder notes each batch as its destination and its request numbers. A read counts as 0.
type recorder struct {
	detouring bool
	batches   []string
}

func (r *recorder) HoldsBarrier() bool { return r.detouring }

func (r *recorder) ToLoop(journal int, b *Batch) bool { return r.note(fmt.Sprint("loop ", journal), b) }

func (r *recorder) ToCoordinator(b *Batch, barrier bool) bool {
	if barrier {
		return r.note("barrier", b)
	}
	return r.note("coordinator", b)
}

func (r *recorder) note(to string, b *Batch) bool {
	var numbers []uint64
	for _, request := range b.Requests {
		numbers = append(numbers, request.Req)
	}
	r.batches = append(r.batches, fmt.Sprint(to, " ", append(numbers, make([]uint64, len(b.Reads))...)))
	return false
}

func TestRouter_KeepsTheOrderOfASingleInbox(t *testing.T) {
	ack0, ack1 := &protocol.Ack{Partition: 0}, &protocol.Ack{Partition: 1}
	active, leaving := &protocol.Heartbeat{State: protocol.MemberActive}, &protocol.Heartbeat{State: protocol.MemberLeave}
	read := Read{Fetch: protocol.Fetch{Partition: 1}}
	type foreignBarrier struct{}
	for name, c := range map[string]struct {
		inputs []any
		want   []string
	}{
		"each goes to its owner": {
			[]any{ack1, active, ack0, &protocol.Credit{}, read},
			[]string{"loop 0 [3]", "loop 1 [1 4 0]", "coordinator [2]"},
		},
		"requests after a barrier follow it": {
			[]any{ack0, leaving, ack0, active, read},
			[]string{"loop 0 [1]", "barrier [2 3 4 0]"},
		},
		"a barrier from another goroutine counts from then on": {
			[]any{ack0, foreignBarrier{}, ack0},
			[]string{"loop 0 [1]", "barrier [3]"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			inboxes := new(recorder)
			router := NewRouter(LoopLayout{JournalCount: 2, JournalOf: func(_, p uint16) int { return int(p) }}, inboxes)
			for range 2 { // a barrier does not outlast its Submit
				*inboxes = recorder{}
				for i, input := range c.inputs {
					switch input := input.(type) {
					case message:
						op, payload := split(input)
						router.Add(numberedClient{id: 7}, uint64(i+1), op, payload)
					case Read:
						router.AddRead(input)
					case foreignBarrier:
						inboxes.detouring = true
					}
				}
				router.Submit()
				if !slices.Equal(inboxes.batches, c.want) {
					t.Errorf("got %q, want %q", inboxes.batches, c.want)
				}
			}
		})
	}
}
