package shard

import (
	"github.com/mortarmq/mortarmq/internal/invariant"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// assertContiguous checks, on a standalone broker, that an entry continues its partition's committed messages. The
// check does not apply in a cluster, where an entry may come from a peer or overlap a catch-up. Records of
// wal.ControlStream are exempt, because they all have the same sequence.
func (p *partition) assertContiguous(e *wal.Entry) {
	if e.First != p.lastCommittedSeq+1 && e.Stream != wal.ControlStream() {
		invariant.Fail("shard.sequences_contiguous", "stream", e.Stream, "first", e.First,
			"committed", p.lastCommittedSeq)
	}
}

// assertCommitted checks that the messages that a pending response confirms are committed. There are two exceptions. A
// duplicate gets its sequence from the producer's window, which may outlive messages that a damaged disk has lost. A
// deleted topic's partitions no longer track their commits.
func (t *partitionTable) assertCommitted(a *pendingResponse) {
	last, id := a.firstSeq+wal.Sequence(a.requestCount)-1, a.partition.stream
	if last <= a.partition.lastCommittedSeq || a.flags&protocol.ResultFlagDeduplicated != 0 {
		return
	}
	if !t.deletedTopics.has(id.Topic) && t.ensure(id.Topic, id.Partition) == a.partition {
		invariant.Fail("shard.ok_after_commit",
			"stream", id, "sequence", last, "committed", a.partition.lastCommittedSeq)
	}
}
