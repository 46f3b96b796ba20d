package client

import (
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
)

// The broker may hold an ACK_RANGES for the next publish, but not once an ACK follows it. Share groups acknowledge
// through AckBatch, and their consumers block on the result.
func TestAckBatch_EndsEachPartitionWithAnACK(t *testing.T) {
	t.Parallel()
	const ack, ranges = protocol.OpAck, protocol.OpAckRanges
	for perPartition, want := range map[int][]protocol.Op{1: {ack, ack}, 5: {ranges, ack, ranges, ack}} {
		k := newGatedConsumer(t, ConsumerOptions{})
		var got []protocol.Op
		k.broker.hook(func(_ *fakeConn, op protocol.Op, _ []byte) ([]byte, bool, bool) {
			if op == ack || op == ranges {
				got = append(got, op)
			}
			return nil, false, false
		})
		var b AckBatch
		b.Ack(slices.Concat(k.push(t, msgBatch(0, perPartition)), k.push(t, msgBatch(1, perPartition)))...)
		if err := b.Wait(testContext(t)); err != nil {
			t.Fatal(err)
		}
		k.broker.inspect(func() {
			if !slices.Equal(got, want) {
				t.Errorf("%d messages per partition were acknowledged with %v, want %v", perPartition, got, want)
			}
		})
	}
}
