package journal

import (
	"path/filepath"
	"time"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// markIdleDelay is how long the journal must be idle before the mark is written. Under load, the Flushed field of the
// next round records the same fact at no cost.
const markIdleDelay = 10 * time.Millisecond

// markWriter maintains the mark file, which records the newest durable round. No later round proves that the last round
// before a pause was durable. Without the mark, recovery would take damage to it for a torn tail.
type markWriter struct {
	fd            int
	path          string
	slab          *ring.Slab
	op            ring.Op
	writeInFlight bool
	// written is the content of the newest slot, and pending is the mark being written.
	written, pending Mark
	// flushedRoundChecksum is the checksum of the newest flushed round.
	flushedRoundChecksum uint64
	// lastSeenFlushedRound is the newest flushed round that Step has seen, and idleSince is when Step last saw
	// activity.
	lastSeenFlushedRound format.RoundNumber
	idleSince            time.Duration
}

func markPath(dir string) string { return filepath.Join(dir, MarkName) }

// stepMark writes the mark once the journal has been idle long enough. It returns when to call it again.
func (j *Journal) stepMark(now time.Duration) time.Duration {
	m := &j.mark
	if m.lastSeenFlushedRound != j.flushedRound || j.unflushed.Len() > 0 || j.gatheringRound != nil {
		m.lastSeenFlushedRound, m.idleSince = j.flushedRound, now
	}
	if m.writeInFlight || j.flushedRound == m.written.Round {
		return Never
	}
	if due := m.idleSince + markIdleDelay; now < due {
		return due
	}
	j.writeMark()
	return Never
}

// writeMark submits a write to the older of the two slots, so that the previous mark survives if the write is torn.
func (j *Journal) writeMark() {
	m := &j.mark
	m.pending = Mark{
		Generation: m.written.Generation + 1, Round: j.flushedRound, Epoch: j.epoch, Sum: m.flushedRoundChecksum, Nonce: j.nonce,
	}
	b := m.slab.Bytes()[:MarkSlotLen]
	PutMark(b, j.opts.ID, &m.pending)
	m.writeInFlight = true
	m.op.Kind, m.op.FD, m.op.Buf = ring.WriteSync, m.fd, b
	m.op.Off = int64(m.pending.Generation%MarkSlots) * MarkSlotLen
	j.disk.Submit(&m.op)
}

func (j *Journal) onMarkWritten(op *ring.Op) {
	m := &j.mark
	m.writeInFlight = false
	if op.Err != nil {
		j.fail("write mark to", m.path, op.Err)
		return
	}
	m.written = m.pending
}
