package messages

import (
	"testing"

	"github.com/mortarmq/mortarmq/client"
)

func TestPrintedLog_AnUnconfirmedPartitionHoldsBackNoOther(t *testing.T) {
	log := printedLog{}
	// deliver reports whether the message is printed. Its ACK gets the responses given, if any.
	deliver := func(partition uint16, sequence uint64, responses ...error) bool {
		acked := make(chan error, 1)
		for _, err := range responses {
			acked <- err
		}
		p, batch := log.partition(partition), printedBatch{acked: acked}
		batch.add(sequence)
		p.unconfirmed.Push(batch)
		return p.add(sequence)
	}
	deliver(0, 1)
	for sequence := range uint64(1000) {
		deliver(1, sequence, nil)
	}
	if n := log.partition(1).unconfirmed.Len(); n > 0 {
		t.Errorf("%d confirmed batches are kept", n)
	}
	if deliver(0, 1) {
		t.Error("an unconfirmed message is printed again")
	}
	if !deliver(1, 5, client.ErrConnectionLost) {
		t.Error("a confirmed message is not printed after a reset")
	}
	if deliver(1, 5) {
		t.Error("a message whose ACK was lost is printed again")
	}
}
