package delivery

import (
	"bytes"

	"github.com/mortarmq/mortarmq/wal"
)

// minBackgroundCopyBytes is the size at which the ledger's packed tables are copied into a checkpoint by a background
// goroutine. The loop copies smaller tables itself.
const minBackgroundCopyBytes = 256 << 10

// saveCursorCheckpoint saves a snapshot of the cursors and tables, so that recovery need not replay the records before
// it.
func (d *Loop) saveCursorCheckpoint(l *ledgerLog) {
	if !l.mayCheckpoint(&d.service.state) {
		return
	}
	head, shared := l.stateMachine.SplitSnapshot(
		l.checkpointBuffer.take(l.lastUnpackedSnapshotBytes()), d.leaseNow, d.wallMs,
	)
	l.lastPackedBytes = l.stateMachine.PackedBytes()
	l.lastSnapshotBytes = len(head) + l.lastPackedBytes
	l.bytesSinceCheckpoint, l.recordsSinceCheckpoint = 0, 0
	position := l.lastAppliedSeq
	l.unsavedCheckpointSeq = position
	save := func(data []byte) {
		// Save this checkpoint only if no later one was started during the copy.
		if l.unsavedCheckpointSeq == position && l.mayCheckpoint(&d.service.state) {
			l.unsavedCheckpointSeq = 0
			d.service.cfg.Store.SaveSnapshot(l.journal, wal.SnapshotCursors, uint64(position), data)
		}
	}
	if l.lastPackedBytes < minBackgroundCopyBytes || l.serviceClosing {
		save(append(head, bytes.Join(shared, nil)...))
		return
	}
	go func() {
		data := bytes.Join(append([][]byte{head}, shared...), nil)
		d.Do(func() { save(data) })
	}()
}

func (l *ledgerLog) mayCheckpoint(st *State) bool {
	return l.fatalErr == nil && !st.MetadataQuarantined && !l.journalCopyInProgress
}

// lastUnpackedSnapshotBytes returns the size of the last checkpoint without the ledger's packed tables
// (ledger.PackedTable), which are copied as they are.
func (l *ledgerLog) lastUnpackedSnapshotBytes() int { return l.lastSnapshotBytes - l.lastPackedBytes }
