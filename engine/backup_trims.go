package engine

import "github.com/mortarmq/mortarmq/wal"

// heldTrimsRoom is the free space below which trims are not held back: publishes matter more than a backup, which takes a new cut.
const heldTrimsRoom = 256 << 20

// heldTrims delays the removal of segments while backups read them. It belongs to the store's goroutine.
type heldTrims struct {
	holds   int
	waiting map[wal.StreamID]heldTrim
}

type heldTrim struct {
	incarnation uint64
	first       wal.Sequence
}

func (l *storeLoop) holdTrims()    { l.trims.holds++ }
func (l *storeLoop) releaseTrims() { l.trims.holds-- }

// trim removes a partition's segments before first, as soon as no backup needs them.
func (l *storeLoop) trim(id wal.StreamID, incarnation uint64, first wal.Sequence) {
	switch was := l.trims.waiting[id]; {
	case incarnation != l.incarnations.Of(id.Topic):
	case !l.holdsTrims():
		l.store.Trim(id, first)
	case l.trims.waiting == nil:
		l.trims.waiting = map[wal.StreamID]heldTrim{id: {incarnation, first}}
	case was.incarnation != incarnation || was.first < first:
		l.trims.waiting[id] = heldTrim{incarnation, first}
	}
}

func (l *storeLoop) holdsTrims() bool {
	s := l.eng.shards[l.id]
	return l.trims.holds > 0 && s.roomBeside(s.used.Load()) >= heldTrimsRoom
}

// resumeTrims carries out the trims that need not wait any longer.
func (l *storeLoop) resumeTrims() {
	if l.trims.waiting == nil || l.holdsTrims() {
		return
	}
	waiting := l.trims.waiting
	l.trims.waiting = nil
	for id, t := range waiting {
		l.trim(id, t.incarnation, t.first)
	}
}
