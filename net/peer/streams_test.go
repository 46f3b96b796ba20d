package peer

import (
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
)

func queueFrame(q *sendQueue, id streamID, payload []byte, owner peerwire.Releaser) bool {
	f := q.lockAndReserveFrame(id, int64(peerwire.HeaderLen+len(payload)), owner)
	if f == nil {
		return false
	}
	f.setHeaderAndBody(1, peerwire.KindAppend, 0, payload, owner)
	q.sendReservedAndUnlock()
	return true
}

func TestStreams_AQuietStreamWaitsOnlyForTheCurrentTurn(t *testing.T) {
	const busy, quiet = 3, 1
	q, round := newSendQueue(4<<20), make([]byte, 1<<20-peerwire.HeaderLen)
	q.start(1, nil)
	for queueFrame(q, busy, round, nil) {
		continue
	}
	var b writeBatch
	q.takeBatch(&b)
	if !queueFrame(q, quiet, []byte("small"), nil) {
		t.Fatal("the busy stream has taken the quiet one's space")
	}
	var order []streamID
	writable := 0
	for ; !b.empty(); q.takeBatch(&b) {
		var written int64
		for i := range b.frames {
			order = append(order, b.frames[i].stream)
			written += b.frames[i].sizeBytes()
		}
		if b.queueWritableAgain {
			writable++
		}
		q.finishBatch(&b, written)
	}
	if want := []streamID{busy, quiet, busy, busy, busy}; !slices.Equal(order, want) {
		t.Errorf("the streams were written in the order %v, want %v", order, want)
	}
	if writable != 1 || q.queuedBytes() != 0 {
		t.Errorf("the queue was reported as writable %d times, and has %d bytes left", writable, q.queuedBytes())
	}
}

// blockOwner owns a payload that lies in a block of 4 KiB.
type blockOwner struct{ owner }

func (*blockOwner) MemoryBytes() int { return 4096 }

func TestStreams_SmallRoundsCountWithTheMemoryThatTheyPin(t *testing.T) {
	q := newSendQueue(1 << 20)
	for range 2 { // a new connection has the whole limit again
		var block blockOwner
		q.start(1, nil)
		for queueFrame(q, 0, []byte("small"), &block) {
			continue
		}
		q.stop()
		if got := block.released.Load(); got != 256 {
			t.Errorf("a queue of 1 MiB held %d blocks", got)
		}
	}
}
