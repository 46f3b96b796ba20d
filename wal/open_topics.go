package wal

import (
	"errors"
	"maps"
	"math"
	"path/filepath"
	"slices"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// readTopics lists the topic directories and resumes the deletions that a crash interrupted.
func (o *recoverer) readTopics() error {
	o.deletedTopics = map[uint16]struct{}{}
	dir := filepath.Join(o.s.o.Dir, format.TopicsDir)
	op, err := o.io.Run(ring.Op{Kind: ring.ReadDir, Path: dir})
	if err != nil {
		return err
	}
	for _, name := range op.Names {
		if topic, ok := format.ParseID(name); ok {
			o.s.topicsWithDir[topic] = struct{}{}
			continue
		}
		if name == format.TrashName(o.s.o.Journal) {
			o.s.trash.resume(o.io)
			continue
		}
		topic, journal, n, ok := format.ParseDeletedName(name)
		if !ok {
			continue
		}
		o.deletedTopics[topic] = struct{}{}
		o.s.droppedTopics[topic] = struct{}{}
		if journal == o.s.o.Journal {
			o.s.drops.lastSerial = max(o.s.drops.lastSerial, n)
			// On a full disk the files are removed during the recovery. The marker must outlast it, and the journal's
			// last round is known only at its end.
			o.s.drops.list = append(o.s.drops.list, &topicDeletion{
				topic: topic, phase: dropSweeping, renamedDirPath: filepath.Join(dir, name), lastRound: math.MaxUint64,
			})
		}
	}
	if len(o.s.drops.list) > 0 {
		// The renaming may not have been durable yet.
		if _, err := o.io.Run(ring.Op{Kind: ring.SyncDir, Path: dir}); err != nil {
			return err
		}
	}
	for _, topic := range slices.Sorted(maps.Keys(o.s.topicsWithDir)) {
		if _, renamed := o.deletedTopics[topic]; renamed || o.isDeleted(topic) {
			o.resumeDeletion(topic)
		}
	}
	return nil
}

// isDeleted reports whether the metadata that was read so far says that a topic was deleted.
func (o *recoverer) isDeleted(topic uint16) bool {
	return o.o.Deleted != nil && o.result.Metadata == nil && o.o.Deleted(topic)
}

// isSuperseded reports whether the records under an id belong to a topic whose id has been reused since.
func (o *recoverer) isSuperseded(topic uint16) bool {
	return o.o.Superseded != nil && o.result.DedupVerified && o.o.Superseded(topic)
}

// skipDeletedTopics makes the store ignore a round's records of deleted topics, which may have no files left. They come
// from publishes that were in flight during the deletion.
func (o *recoverer) skipDeletedTopics(r *Round) {
	for i := range r.Entries {
		id := r.Entries[i].Stream
		if id.Kind == Messages && o.s.streams.get(id) == nil && o.isDeleted(id.Topic) {
			o.s.KnowDeleted(id.Topic)
		}
	}
}

// resumeDeletion queues the removal of a topic that was deleted before a crash. The disk is not changed until recovery
// has finished.
func (o *recoverer) resumeDeletion(topic uint16) {
	o.s.log.Info("resuming topic deletion", logevent.TopicDeletionResumed.Attr(), "topic", topic)
	o.deletedTopics[topic] = struct{}{}
	delete(o.s.droppedTopics, topic) // set if a renamed directory was found; DropTopic would then do nothing
	o.s.DropTopic(topic)
}

// resumeDeletions calls resumeDeletion for the topics whose deletion was found during the replay.
func (o *recoverer) resumeDeletions() {
	topics := maps.Clone(o.s.topicsWithDir)
	for _, st := range o.s.streamList {
		if st.id.Kind == Messages {
			topics[st.id.Topic] = struct{}{}
		}
	}
	for _, topic := range slices.Sorted(maps.Keys(topics)) {
		if _, known := o.deletedTopics[topic]; !known && (o.isDeleted(topic) || o.isSuperseded(topic)) {
			o.resumeDeletion(topic)
		}
	}
}

// announceQuarantines reports the partitions that recovery quarantined, except those of deleted topics.
func (o *recoverer) announceQuarantines() {
	for _, r := range o.s.unannouncedQuarantines {
		if st := o.s.streams.get(r.Stream); st != nil {
			r.EndKnown = !st.endLost // the replay may have changed it
			o.s.announceQuarantine(st, r)
			o.result.Quarantined = append(o.result.Quarantined, r)
		}
	}
	o.s.unannouncedQuarantines = nil
}

// readPartitions finds the shard's partitions and the end of each, maxParallelRecoveries at a time.
func (o *recoverer) readPartitions() error {
	var ids []StreamID
	for _, topic := range slices.Sorted(maps.Keys(o.s.topicsWithDir)) {
		if _, gone := o.deletedTopics[topic]; gone {
			continue
		}
		op, err := o.io.Run(ring.Op{Kind: ring.ReadDir, Path: format.TopicDir(o.s.o.Dir, topic)})
		if err != nil {
			return err
		}
		for _, name := range op.Names {
			if p, ok := format.ParseID(name); ok {
				ids = append(ids, StreamID{Kind: Messages, Topic: topic, Partition: p})
			}
			o.s.kept.addIfKept(topic, name)
		}
	}
	for _, rows := range []map[StreamID]format.Checkpoint{o.checkpointRows, o.lowerBounds} {
		for id := range rows {
			if _, gone := o.deletedTopics[id.Topic]; id.Kind == Messages && !gone {
				ids = append(ids, id)
			}
		}
	}
	for id := range o.firstSequences {
		if _, gone := o.deletedTopics[id.Topic]; !gone {
			ids = append(ids, id)
		}
	}
	slices.SortFunc(ids, compareStreams)
	ids = slices.Compact(ids)
	ids = slices.DeleteFunc(ids, func(id StreamID) bool {
		_, listed := o.checkpointRows[id]
		_, begun := o.firstSequences[id]
		_, known := o.lowerBounds[id]
		return !listed && !begun && !known && !o.s.o.Owns(id.Topic, id.Partition)
	})
	var failed error
	running, next := 0, 0
	for next < len(ids) || running > 0 {
		for next < len(ids) && running < maxParallelRecoveries && failed == nil {
			running++
			p := o.newPartition(ids[next])
			next++
			p.read(func(err error) {
				running--
				failed = errors.Join(failed, err)
			})
		}
		if failed != nil {
			next = len(ids)
		}
		if running == 0 {
			continue
		}
		if err := o.disk.WaitOne(); err != nil {
			return err
		}
	}
	return failed
}

func compareStreams(a, b StreamID) int {
	return (int(a.Kind)<<32 | int(a.Topic)<<16 | int(a.Partition)) - (int(b.Kind)<<32 | int(b.Topic)<<16 | int(b.Partition))
}
