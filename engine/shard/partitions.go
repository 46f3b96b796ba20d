package shard

import (
	"iter"

	"github.com/mortarmq/mortarmq/engine/shard/incarnation"
	"github.com/mortarmq/mortarmq/engine/shard/producer"
	"github.com/mortarmq/mortarmq/wal"
)

// partition is a shard's state of one partition.
type partition struct {
	stream wal.StreamID
	// lastAppendedSeq is the highest sequence appended, lastCommittedSeq the highest that is durable and visible.
	lastAppendedSeq, lastCommittedSeq wal.Sequence
	// lastTimestampMs is the timestamp of the last record; timestamps never decrease.
	lastTimestampMs uint64
	dueTimeAssigner dueTimeAssigner
	// cachedProducerWindow caches the last producer window used, because the next publish is usually from the same
	// producer.
	cachedProducerWindow *producer.Window
	// quarantineErrorText is the error text for publishes while the partition is quarantined, and otherwise empty.
	// Publishes are refused because damaged files may hide which sequence comes next.
	quarantineErrorText string
	// endUnknown is set if damage hides where the partition ends, so lastAppendedSeq and lastCommittedSeq may be too
	// low.
	endUnknown       bool
	memoryCharged    bool // see partitionMemory
	openTxnProducers txnProducerEpochs
}

func partitionStream(topic, partition uint16) wal.StreamID {
	return wal.StreamID{Kind: wal.Messages, Topic: topic, Partition: partition}
}

// partitionTable holds a shard's partitions, and knows which topics are deleted.
type partitionTable struct {
	byTopic            [][]*partition // by topic id, by partition
	memory             partitionMemory
	deletedTopics      topicSet           // deleted topics, whose publishes and records may still arrive
	topicsWithoutFiles topicSet           // deletedTopics, plus those whose deletion may be uncommitted
	incarnations       *incarnation.Table // the table that topicIDRecycler keeps
}

// ensure returns the state of a partition, and creates that state on first use.
func (t *partitionTable) ensure(topic, index uint16) *partition {
	for int(topic) >= len(t.byTopic) {
		t.byTopic = append(t.byTopic, nil)
	}
	parts := t.byTopic[topic]
	for int(index) >= len(parts) {
		parts = append(parts, nil)
	}
	t.byTopic[topic] = parts
	p := parts[index]
	if p == nil {
		p = &partition{stream: wal.StreamID{Kind: wal.Messages, Topic: topic, Partition: index}}
		parts[index] = p
	}
	return p
}

// committedSequence returns a partition's last committed sequence.
func (t *partitionTable) committedSequence(id wal.StreamID) wal.Sequence {
	return t.ensure(id.Topic, id.Partition).lastCommittedSeq
}

// markCommitted advances the committed sequences to the end of a round.
func (t *partitionTable) markCommitted(r *wal.Round, standalone bool) {
	for i := range r.Entries {
		e := &r.Entries[i]
		if e.Stream.Kind == wal.Messages && !t.deletedTopics.has(e.Stream.Topic) {
			p := t.ensure(e.Stream.Topic, e.Stream.Partition)
			t.memory.charge(p)
			if standalone {
				p.assertContiguous(e)
			}
			p.lastCommittedSeq = max(p.lastCommittedSeq, e.Last()) // a catch-up may already have stored later records
		}
	}
}

// hasUnknownEnds reports whether damaged files hide where a partition's committed records end.
func (t *partitionTable) hasUnknownEnds() bool {
	for p := range t.all() {
		if p.endUnknown {
			return true
		}
	}
	return false
}

// all yields the partitions that have a state, in the order of their topic ids and indexes.
func (t *partitionTable) all() iter.Seq[*partition] {
	return func(yield func(*partition) bool) {
		for _, parts := range t.byTopic {
			for _, p := range parts {
				if p != nil && !yield(p) {
					return
				}
			}
		}
	}
}

// isGone reports whether the given incarnation of a topic is deleted, or is not the one that this journal stores.
func (t *partitionTable) isGone(topic uint16, inc uint64) bool {
	return t.deletedTopics.has(topic) || inc != t.incarnations.Of(topic)
}

// markDeleted makes a topic id refuse records until reopen is called.
func (t *partitionTable) markDeleted(topic uint16) {
	t.deletedTopics.add(topic)
	t.topicsWithoutFiles.add(topic)
}

// drop marks a topic as deleted and forgets its partitions.
func (t *partitionTable) drop(topic uint16) {
	t.markDeleted(topic)
	if int(topic) < len(t.byTopic) {
		t.memory.release(t.byTopic[topic])
		t.byTopic[topic] = nil
	}
}

// reopen lets the id of a deleted topic accept the records of a new one.
func (t *partitionTable) reopen(topic uint16) {
	t.deletedTopics.remove(topic)
	t.topicsWithoutFiles.remove(topic)
}
