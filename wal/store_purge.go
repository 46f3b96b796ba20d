package wal

import (
	"fmt"
	"path/filepath"
	"slices"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// Reusing a topic id takes two steps in a store. Purge removes every trace of the old topic that a later Open could
// find. The owner then records the change in a dedup snapshot, and Revive accepts records under the id again once that
// snapshot is durable.

// checkpointsBeforePurge is how many checkpoints must complete after the last trace of a topic: one may already have
// begun, and Open may use either slot of the table.
const checkpointsBeforePurge = 3

// purger holds the state of Purge and Revive. At most one of them runs at a time.
type purger struct {
	s *Store
	// fullCheckpointCount counts the checkpoints since Open that covered every added round. lastSeenAtCheckpoint holds
	// its value when each deleted topic was last seen.
	fullCheckpointCount  uint64
	lastSeenAtCheckpoint map[uint16]uint64
	// checkpointPastCatchup is the value of fullCheckpointCount from which recovery begins after the newest catch-up
	// round. The journal may have discarded rounds before that one, with records that the store never saw.
	checkpointPastCatchup uint64
	// unremovedTopicDirs are the directories of deleted topics that could not be removed.
	unremovedTopicDirs map[uint16]string

	topics            []uint16 // ascending
	awaitedCheckpoint uint64   // the value of fullCheckpointCount to wait for
	busy              bool
	onPurged          func(RoundNumber)
	onRevived         func()
}

func (p *purger) markSeen(topic uint16) {
	if p.lastSeenAtCheckpoint == nil {
		p.lastSeenAtCheckpoint = map[uint16]uint64{}
	}
	p.lastSeenAtCheckpoint[topic] = p.fullCheckpointCount
}

// observeRound is called for each round that the store takes.
func (p *purger) observeRound(r *Round) {
	if position, ok := r.Position(); ok && position.Flags&CatchupRound != 0 {
		p.checkpointPastCatchup = p.fullCheckpointCount + checkpointsBeforePurge
	}
}

func (p *purger) addLeftover(topic uint16, dir string) {
	if p.unremovedTopicDirs == nil {
		p.unremovedTopicDirs = map[uint16]string{}
	}
	p.unremovedTopicDirs[topic] = dir
}

func (p *purger) has(topic uint16) bool {
	_, found := slices.BinarySearch(p.topics, topic)
	return found
}

// Purge deletes the topics, whose ids ascend, and calls done when neither a file nor a checkpoint table names them. All
// their records must have been added before; they lie in rounds up to the one that done receives, which is
// checkpointed. For topics deleted long ago this costs one directory flush. done is not called after a failure or
// StartClose.
func (s *Store) Purge(topics []uint16, done func(RoundNumber)) {
	p := &s.purger
	p.topics, p.onPurged, p.awaitedCheckpoint = topics, done, p.checkpointPastCatchup
	hasStream := map[uint16]bool{}
	for _, st := range s.streamList {
		hasStream[st.id.Topic] = true
	}
	for _, topic := range topics {
		if _, hasDir := s.topicsWithDir[topic]; hasDir || hasStream[topic] {
			s.DropTopic(topic)
		}
		s.KnowDeleted(topic)
		p.awaitedCheckpoint = max(p.awaitedCheckpoint, p.lastSeenAtCheckpoint[topic]+checkpointsBeforePurge)
	}
	for _, d := range s.drops.list {
		if p.has(d.topic) && d.lastRound > s.lastAdded.Round { // it waits for uncommitted rounds, which were discarded
			d.lastRound, s.sweep.wanted = s.lastAdded.Round, true
		}
	}
}

// Revive makes the store accept records under the ids of the last Purge again, and then calls done. It first waits for
// the dedup snapshots that were saved before.
func (s *Store) Revive(done func()) { s.purger.onRevived = done }

func (p *purger) step() {
	s := p.s
	switch {
	case p.busy || s.closing.started:
	case p.onRevived != nil && !s.snaps.busy[SnapshotDedup]:
		p.allowTopicIDReuse()
	case p.onPurged == nil:
	case p.fullCheckpointCount < p.awaitedCheckpoint:
		s.sweep.wanted = s.sweep.wanted || (s.sweep.phase == sweepIdle && !s.checkpointsHeld)
	case slices.ContainsFunc(s.drops.list, func(d *topicDeletion) bool { return p.has(d.topic) }):
	default:
		s.trims.pendingRemoval = slices.DeleteFunc(s.trims.pendingRemoval, s.inDeletedTopic) // the next topic's files will have the same names
		if !s.trims.removing {
			p.finish()
		}
	}
}

// finish makes the removal durable. A directory that came back after a power cut would make Open delete the next topic
// with its id.
func (p *purger) finish() {
	s := p.s
	dir := filepath.Join(s.o.Dir, format.TopicsDir)
	var steps []ring.Op
	for _, topic := range p.topics {
		if path, ok := p.unremovedTopicDirs[topic]; ok {
			steps = append(steps, ring.Op{Kind: ring.Rename, Path: path, Path2: filepath.Join(dir, fmt.Sprintf(".abandoned-%d-%d", topic, s.checkpointedRound))})
		}
	}
	p.busy = true
	failed := func(op *ring.Op) bool {
		switch {
		case op.Err == nil || (op.Kind == ring.Rename && diskio.NotExist(op.Err)):
			return false
		case op.Kind == ring.Rename:
			s.log.Error("cannot reuse topic ids while a deleted topic's directory exists; remove it and restart the broker",
				logevent.IDReuseBlocked.Attr(), "path", op.Path, "err", op.Err)
		default:
			s.fail("flush directory", dir, op.Err)
		}
		return true
	}
	s.submitInOrder(stat.WorkRemoval, append(steps, ring.Op{Kind: ring.SyncDir, Path: dir}), failed, func() {
		done := p.onPurged
		p.busy, p.onPurged = false, nil
		done(s.checkpointedRound)
	})
}

func (p *purger) allowTopicIDReuse() {
	s := p.s
	for _, topic := range p.topics {
		delete(s.droppedTopics, topic)
		delete(s.topicsWithDir, topic)
		delete(p.lastSeenAtCheckpoint, topic)
		delete(p.unremovedTopicDirs, topic)
	}
	for id := range s.trims.trimPoints {
		if p.has(id.Topic) {
			delete(s.trims.trimPoints, id)
		}
	}
	done := p.onRevived
	p.topics, p.onRevived = nil, nil
	done()
}

// PurgeHistory is an optional interface of a Handler whose owner calls Purge. Open uses it after it has passed the
// dedup snapshot to the Handler.
type PurgeHistory interface {
	// PurgedRound returns the round that the last Purge reported, 0 if there was none.
	PurgedRound() RoundNumber
	// Purged reports whether a topic id was ever purged.
	Purged(topic uint16) bool
}

func (o *recoverer) purgedRound() RoundNumber {
	if h, ok := o.handler.(PurgeHistory); ok {
		return h.PurgedRound()
	}
	return 0
}

// skipPurged removes the entries that may belong to an earlier topic with the same id. Such rounds are replayed only
// when the checkpoint table is lost; whatever they hold of the current topic is in its files.
func (o *recoverer) skipPurged(r *Round) {
	if h, ok := o.handler.(PurgeHistory); ok && !o.hasTable && r.Number <= h.PurgedRound() {
		r.Entries = slices.DeleteFunc(r.Entries, func(e Entry) bool { return e.Stream.Kind == Messages && h.Purged(e.Stream.Topic) })
	}
}

// ControlStream returns the stream of records that are addressed to the replicas of a journal. They travel in rounds
// but are neither stored in segments nor handed to a Handler. No partition has its id.
func ControlStream() StreamID { return StreamID{Kind: Messages, Partition: 0xFFFF} }
