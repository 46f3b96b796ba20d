package delivery

import (
	"math"
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// Error texts for reads that a follower refuses. They are sent with CodeCatchupRequired, which makes the client try
// another node.
const (
	NodeNotReadableText  = "this node serves no reads while it catches up or is repaired: use another node"
	TopicUnknownHereText = "this node does not know the topic, but it is not the leader and may be behind: retry, or use the leader"
	leaderLostText       = "this node has lost its leader, so its data may be outdated: use another node"

	partitionUnknownHereText = "this node does not know the partition, but it may be behind: retry, or use the leader"
)

// onDirectFetch starts a FETCH that arrives as a port.Read instead of a frame.
func (d *Loop) onDirectFetch(r *port.Read) {
	if !d.service.state.servesConsumers() && r.Fetch.Accept == protocol.NodeLeading {
		r.Sink.Fail(0, protocol.CodeStaleLeaderEpoch, port.NotLeaderText)
	} else if refusal := d.startFetch(r.Sink, nil, 0, &r.Fetch); refusal != nil {
		r.Sink.Fail(0, refusal.Code, refusal.Text)
	}
}

// startFetch hands a FETCH to the fetcher, or returns the refusal. client is nil unless the FETCH came as a frame.
func (d *Loop) startFetch(sink logread.Sink, client port.Client, req uint64, m *protocol.Fetch) *port.Refusal {
	p, refusal := d.readablePartition(client, m.TopicID, m.Incarnation, m.Partition, m.Accept)
	if refusal != nil {
		return refusal
	}
	atEnd := m.Start != protocol.FetchFromSequence || wal.Sequence(max(m.Position, 1)) > p.StableEnd()
	if frozen := d.service.state.FrozenReason; frozen != "" && atEnd && m.Accept == protocol.NodeLeading {
		// Without a quorum, this node cannot know where the partition ends.
		return port.NewRefusal(protocol.CodeReadOnlyDegraded, frozen)
	}
	wait := min(time.Duration(m.WaitMs)*time.Millisecond, d.service.cfg.PollMaxWait)
	d.fetcher.Start(sink, req, m, &p.Partition, letterGrantsOf(client, d.topics, p.topic), d.monotonicNow+wait)
	return nil
}

// readablePartition returns the partition that a read such as FETCH, QUERY or TRACE names, or the reason why it cannot
// be read. The parameter accept is the least up-to-date node role from which the client accepts data.
func (d *Loop) readablePartition(
	client port.Client, topic uint32, incarnation uint64, id uint16, accept protocol.NodeRole,
) (*partition, *port.Refusal) {
	st := &d.service.state
	role, _ := d.service.cfg.Replica.Role()
	t, ok := d.topics.Registry().Topic(uint16(topic))
	unnamed := incarnation == protocol.UnknownIncarnation
	ok = ok && !IsHiddenTopic(t.Name) && topic <= math.MaxUint16 && (unnamed || incarnation == t.Incarnation)
	switch {
	case !d.servesReads():
		return nil, port.NewRefusal(protocol.CodeCatchupRequired, NodeNotReadableText)
	case role == protocol.NodeIsolated && accept == protocol.NodeFollowing:
		return nil, port.NewRefusal(protocol.CodeCatchupRequired, leaderLostText)
	case st.MetadataQuarantined:
		return nil, port.NewRefusal(protocol.CodeMetadataQuarantined, "")
	case st.IsFollower && (!ok || d.host.JournalIncarnation(d.journal, t.ID) != t.Incarnation):
		// A follower's journals advance independently, so its metadata may be ahead of or behind this journal.
		return nil, port.NewRefusal(protocol.CodeCatchupRequired, TopicUnknownHereText)
	case st.IsFollower && t.Settings.Compacted():
		// On a follower, the trims, parcels and segments of a compacted topic advance separately, and may not match.
		return nil, port.NewRefusal(protocol.CodeCatchupRequired, compactedLeaderOnlyText)
	case !ok && st.FrozenReason != "":
		// Without a quorum, this node cannot rule out that a newer leader has created the topic.
		return nil, port.NewRefusal(protocol.CodeReadOnlyDegraded, st.FrozenReason)
	case !ok:
		return nil, port.NewRefusal(protocol.CodeUnknownTopic,
			"the topic was deleted or never existed; look it up again")
	case unnamed && port.ConnPredatesIDReuse(t, client):
		return nil, port.NewRefusal(protocol.CodeMutationFenced, port.ReusedTopicIDText)
	}
	// client is nil for a read from the Kafka listener, which translates the partition numbers of spread topics itself.
	if err := port.CheckPlacementAccess(t.Route, client); err != nil && client != nil {
		code, _ := protocol.CodeOf(err)
		return nil, port.NewRefusal(code, port.ErrorText(err, code))
	}
	// A follower or a leader without a quorum may not know of a partition that was added recently.
	switch {
	case id < t.Partitions:
	case st.IsFollower:
		return nil, port.NewRefusal(protocol.CodeCatchupRequired, partitionUnknownHereText)
	case st.FrozenReason != "":
		return nil, port.NewRefusal(protocol.CodeReadOnlyDegraded, st.FrozenReason)
	default:
		return nil, port.NewRefusal(protocol.CodeUnknownPartition, "")
	}
	p := d.ensurePartition(t.ID, id)
	if p.quarantined {
		return nil, port.NewRefusal(d.service.cfg.Replica.quarantineErrorCode(),
			unreadablePartitionText(p, p.firstSeqAfterPendingTrim(), wal.ErrCorrupt))
	}
	if st.IsFollower && d.compactedAheadOfMetadata(p, t.Incarnation) {
		return nil, port.NewRefusal(protocol.CodeCatchupRequired, compactedLeaderOnlyText)
	}
	return p, nil
}

// servesReads reports whether the loop's partitions may be read. It is always true on a leader, whose restrictions
// readablePartition checks separately.
func (d *Loop) servesReads() bool {
	st := &d.service.state
	if st.servesConsumers() {
		return true
	}
	_, readable := d.service.cfg.Replica.Role()
	return readable && !st.IgnoresRounds && !st.MetadataQuarantined &&
		!d.ledger.journalCopyInProgress && d.ledger.fatalErr == nil
}

// tickAsFollower replaces tick while another node leads. It returns when the next turn is due, on the lease clock.
func (d *Loop) tickAsFollower() (next time.Duration, due bool) {
	if !d.servesReads() {
		d.refuseReads()
	}
	d.fetcher.ServeDue(d.monotonicNow, d.wallMs)
	next = d.fetcher.NextDueAt()
	return next - d.monotonicNow + d.leaseNow, next != 0
}

// refuseReads fails the fetches and searches in progress. Their connections stay open when the engine closes, so the
// clients would otherwise wait forever.
func (d *Loop) refuseReads() {
	d.fetcher.FailAll(protocol.CodeCatchupRequired, NodeNotReadableText)
	d.searcher.EndAll()
	d.flushClients()
}

// maxFollowerFetchReads is how many disk reads for FETCH a follower may have in flight per journal. The limit protects
// commits, which use the same disk.
const maxFollowerFetchReads = 4

// configureFetcher lowers the limit on disk reads and counts the fetched bytes while the node is a follower, and
// undoes both otherwise.
func (d *Loop) configureFetcher() {
	d.diskReads.MaxReads, d.fetcher.SentBytes = 0, nil
	if replica := d.service.cfg.Replica; replica != nil && d.service.state.IsFollower {
		d.diskReads.MaxReads, d.fetcher.SentBytes = maxFollowerFetchReads, &replica.FetchedBytes
	}
}
