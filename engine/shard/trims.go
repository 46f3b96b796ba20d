package shard

import "github.com/mortarmq/mortarmq/wal"

// minFreeBytesToDelayTrims is the free space below which trims are not delayed. Publishes matter more than a backup,
// which can start again from a new cut.
const minFreeBytesToDelayTrims = 256 << 20

// trimHoldState delays the removal of segments and of deleted topics while backups read them. It belongs to the store's
// goroutine.
type trimHoldState struct {
	activeBackupCount int
	trimsByStream     map[wal.StreamID]heldTrim
	// deletedTopicIncarnations has the incarnations of deleted topics, by id.
	deletedTopicIncarnations map[uint16]uint64
}

type heldTrim struct {
	incarnation  uint64
	firstKeptSeq wal.Sequence
}

// trim removes a partition's segments that precede the sequence first, as soon as no backup needs them.
func (l *storeLoop) trim(id wal.StreamID, incarnation uint64, first wal.Sequence) {
	switch was := l.trimHoldState.trimsByStream[id]; {
	// The trim is for another incarnation of this topic id, so it must not touch these segments.
	case incarnation != l.incarnations.Of(id.Topic):
	case !l.mustDelayTrims():
		l.segmentStore.Trim(id, first)
	case l.trimHoldState.trimsByStream == nil:
		l.trimHoldState.trimsByStream = map[wal.StreamID]heldTrim{id: {incarnation, first}}
	case was.incarnation != incarnation || was.firstKeptSeq < first:
		l.trimHoldState.trimsByStream[id] = heldTrim{incarnation, first}
	}
}

// dropTopic removes the files of a deleted topic, as soon as no backup needs them. If the broker crashes first,
// recovery removes them. If the topic's id is reused first, the files are purged then, even during a backup.
func (l *storeLoop) dropTopic(topic uint16, incarnation uint64) {
	switch {
	// The id has been reused since, and the files belong to the new topic.
	case incarnation < l.incarnations.Of(topic):
	case !l.mustDelayTrims():
		l.segmentStore.DropTopic(topic)
	case l.trimHoldState.deletedTopicIncarnations == nil:
		l.trimHoldState.deletedTopicIncarnations = map[uint16]uint64{topic: incarnation}
	default:
		l.trimHoldState.deletedTopicIncarnations[topic] =
			max(l.trimHoldState.deletedTopicIncarnations[topic], incarnation)
	}
}

func (l *storeLoop) mustDelayTrims() bool {
	return l.trimHoldState.activeBackupCount > 0 && l.shard.space.lastFreeBytes() >= minFreeBytesToDelayTrims
}

// resumeTrims carries out the removals that need not wait any longer.
func (l *storeLoop) resumeTrims() {
	waiting, deleted := l.trimHoldState.trimsByStream, l.trimHoldState.deletedTopicIncarnations
	if (waiting == nil && deleted == nil) || l.mustDelayTrims() {
		return
	}
	l.trimHoldState.trimsByStream, l.trimHoldState.deletedTopicIncarnations = nil, nil
	for topic, incarnation := range deleted {
		l.dropTopic(topic, incarnation)
	}
	for id, t := range waiting {
		l.trim(id, t.incarnation, t.firstKeptSeq)
	}
}
