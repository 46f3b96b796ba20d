package delivery

import (
	"slices"

	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// maxDelaySpans bounds a delayIndex to 32 KiB.
	maxDelaySpans = 1024
	// delayGrainMs is how far apart the due times of consecutive messages may be for them to share a span.
	delayGrainMs = 1000
)

// delayIndex summarizes the delayed messages that were committed to a partition since this process started, in sequence order. A cursor
// learns of a delay only when it reaches the message, which it never does in a group without consumers. The index is for statistics only.
// Wherever it is imprecise it counts a message as due, so it cannot hide a backlog.
type delayIndex []delaySpan

// delaySpan says that count of the messages from first to last are not due before dueMs, in Unix milliseconds.
type delaySpan struct {
	first, last  wal.Sequence
	count, dueMs uint64
}

func (x *delayIndex) add(seq wal.Sequence, dueMs, wallMs uint64) {
	if n := len(*x); n > 0 {
		if s := &(*x)[n-1]; s.last+1 == seq && s.dueMs <= dueMs && dueMs < s.dueMs+delayGrainMs {
			s.last, s.count = seq, s.count+1
			return
		}
	}
	if len(*x) == maxDelaySpans {
		x.compact(wallMs)
	}
	*x = append(*x, delaySpan{first: seq, last: seq, count: 1, dueMs: dueMs})
}

// compact frees at least a quarter of a full index. It drops the spans that are due, then merges neighbours, closest due times first.
func (x *delayIndex) compact(wallMs uint64) {
	spans := slices.DeleteFunc(*x, func(s delaySpan) bool { return s.dueMs <= wallMs })
	for grain := uint64(delayGrainMs); len(spans) > maxDelaySpans*3/4; grain *= 2 {
		kept := spans[:0]
		for i := 0; i < len(spans); i++ {
			s := spans[i]
			if i+1 < len(spans) {
				if next := spans[i+1]; max(s.dueMs, next.dueMs)-min(s.dueMs, next.dueMs) < grain {
					s = delaySpan{first: s.first, last: next.last, count: s.count + next.count, dueMs: min(s.dueMs, next.dueMs)}
					i++
				}
			}
			kept = append(kept, s)
		}
		spans = kept
	}
	*x = spans
}

// notDue returns how many messages from sequence from onward are known not to be due at wallMs.
func (x delayIndex) notDue(from wal.Sequence, wallMs uint64) (n uint64) {
	for _, s := range slices.Backward(x) {
		if s.last < from {
			break
		}
		if s.dueMs > wallMs {
			n += s.count - min(s.count, uint64(max(from, s.first)-s.first))
		}
	}
	return n
}

// due returns how many of a cursor's unsettled messages are due. p may be nil.
func (d *Loop) due(cur *ledger.Cursor, p *partition, unsettled uint64) uint64 {
	later := cur.NotDue(d.now, d.wallMs)
	if p != nil {
		later += p.delays.notDue(wal.Sequence(cur.Next()), d.wallMs)
	}
	return unsettled - min(later, unsettled)
}
