package delivery

import (
	"bytes"

	"github.com/mortarmq/mortarmq/wal"
)

// minBackgroundJoinBytes is the size of the packed tables from which another goroutine copies them into a checkpoint.
const minBackgroundJoinBytes = 256 << 10

// checkpoint saves a snapshot of the cursors and tables, so that recovery need not replay the records before it.
func (d *Loop) checkpoint(l *ledgerLog) {
	if !l.mayCheckpoint(&d.s.state) {
		return
	}
	head, shared := l.book.SplitSnapshot(l.checkpointBuffer.take(l.lastEncodedBytes()), d.leaseNow, d.wallMs)
	l.lastPackedBytes = l.book.PackedBytes()
	l.lastSnapshotBytes = len(head) + l.lastPackedBytes
	l.bytesSinceCheckpoint, l.recordsSinceCheckpoint = 0, 0
	position := l.lastApplied
	l.unsavedCheckpoint = position
	save := func(data []byte) {
		if l.unsavedCheckpoint == position && l.mayCheckpoint(&d.s.state) { // a later one may have overtaken it
			l.unsavedCheckpoint = 0
			d.s.cfg.Store.SaveSnapshot(l.journal, wal.SnapshotCursors, uint64(position), data)
		}
	}
	if l.lastPackedBytes < minBackgroundJoinBytes || l.closing {
		save(append(head, bytes.Join(shared, nil)...))
		return
	}
	go func() {
		data := bytes.Join(append([][]byte{head}, shared...), nil)
		d.Do(func() { save(data) })
	}()
}

func (l *ledgerLog) mayCheckpoint(st *State) bool {
	return l.err == nil && !st.Quarantined && !l.silenced
}

// lastEncodedBytes returns how much of the last checkpoint the loop had to encode.
func (l *ledgerLog) lastEncodedBytes() int { return l.lastSnapshotBytes - l.lastPackedBytes }
