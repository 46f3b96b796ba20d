package messages

import (
	"context"
	"sort"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/outlet"
)

// maxWrittenBatches bounds the batches that are written but not yet taken.
const maxWrittenBatches = 4096

// Most outputs do not signal that they were read, so the acknowledger checks while a batch waits. It pauses for a
// fraction of the time that it has waited, which adds little delay to a short wait and little work to a long one.
const (
	pauseFraction = 8
	// minCheckPause applies to a small batch, for whose ACK the broker may be waiting. With a batch of bulkMessages there
	// are others on their way, so minBulkPause holds nothing up.
	minCheckPause = 50 * time.Microsecond
	minBulkPause  = time.Millisecond
	bulkMessages  = 256
	maxCheckPause = 100 * time.Millisecond
)

// writtenBatch is a batch that is in the output, but not acknowledged.
type writtenBatch struct {
	ackFirst func(n int)
	ends     []int64 // the offset in the output at which each message ends
}

func (b *writtenBatch) end() int64 { return b.ends[len(b.ends)-1] }

// countThrough returns how many messages with these ends lie wholly before an offset.
func countThrough(ends []int64, offset int64) int {
	return sort.Search(len(ends), func(i int) bool { return ends[i] > offset })
}

// ackThrough acknowledges the messages that lie wholly before an offset, and returns how many do not.
func (b *writtenBatch) ackThrough(offset int64) (left int) {
	n := countThrough(b.ends, offset)
	b.ackFirst(n)
	return len(b.ends) - n
}

// acknowledger acknowledges messages once they have been taken from the output. It runs beside the writing, so one
// flush of a file covers all batches that were written during the previous one.
type acknowledger struct {
	out     *outlet.Outlet
	queue   chan writtenBatch // the writer closes it when it is done
	pending sync.WaitGroup    // counts the batches that run has not dealt with
	taken   int64
	onAck   func()
}

func newAcknowledger(out *outlet.Outlet, onAck func()) *acknowledger {
	return &acknowledger{out: out, queue: make(chan writtenBatch, maxWrittenBatches), onAck: onAck}
}

func (a *acknowledger) add(b writtenBatch) {
	a.pending.Add(1)
	a.queue <- b
}

// run acknowledges batches until the queue is closed. If the output fails or ctx ends, it calls stopWriter, and later
// returns that error with the number of messages that were not taken. Those stay unacknowledged.
func (a *acknowledger) run(ctx context.Context, stopWriter func()) (left int, err error) {
	var failed []writtenBatch
	for b := range a.queue {
		if err == nil {
			err = a.await(ctx, &b)
		}
		if err != nil {
			stopWriter()
			failed = append(failed, b)
		}
		a.pending.Done()
	}
	if err != nil {
		a.taken, _ = a.out.Taken() // exact, now that no write is in progress
	}
	for _, b := range failed {
		left += b.ackThrough(a.taken)
	}
	return left, err
}

// await waits until all of b has been taken, and acknowledges it.
func (a *acknowledger) await(ctx context.Context, b *writtenBatch) (err error) {
	shortest := minCheckPause
	if len(b.ends) >= bulkMessages {
		shortest = minBulkPause
	}
	for start := time.Now(); a.taken < b.end(); {
		a.taken, err = a.out.Taken()
		switch waited := time.Since(start); {
		case a.taken >= b.end():
		case err != nil:
			return err
		case ctx.Err() != nil:
			return ctx.Err()
		default:
			if waited > maxCheckPause { // splitting a batch is costly, so it is done only for a slow reader
				b.ackThrough(a.taken)
			}
			a.out.Wait(min(max(waited/pauseFraction, shortest), maxCheckPause))
		}
	}
	b.ackThrough(a.taken)
	a.onAck()
	return nil
}
