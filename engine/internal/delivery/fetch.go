package delivery

import (
	"math"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/logread"
	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// Refusals of a node that does not lead. They come with CodeCatchupRequired, which sends the client to another
// node.
const (
	NotReadableText = "this node serves no reads while it catches up or is repaired: use another node"
	UnknownHereText = "this node does not know the topic, but it is not the leader and may be behind: retry, or use the leader"
	leaderLostText  = "this node has lost its leader, so its data may be outdated: use another node"

	partitionUnknownHereText = "this node does not know the partition, but it may be behind: retry, or use the leader"
)

// onRead starts a FETCH that arrives as a port.Read instead of a frame.
func (d *Loop) onRead(r *port.Read) {
	if !d.s.state.serving() && r.Fetch.Accept == protocol.NodeLeading {
		r.Sink.Fail(0, protocol.CodeStaleLeaderEpoch, port.NotLeaderText)
	} else if refusal := d.startFetch(r.Sink, nil, 0, &r.Fetch); refusal != nil {
		r.Sink.Fail(0, refusal.Code, refusal.Text)
	}
}

// startFetch hands a FETCH to the fetcher, or returns the refusal. client is nil unless the FETCH came as a frame.
func (d *Loop) startFetch(sink logread.Sink, client Client, req uint64, m *protocol.Fetch) *port.Refusal {
	p, refusal := d.readablePartition(client, m.TopicID, m.Incarnation, m.Partition, m.Accept)
	if refusal != nil {
		return refusal
	}
	atEnd := m.Start != protocol.FetchFromSequence || wal.Sequence(max(m.Position, 1)) > p.Stable()
	if frozen := d.s.state.Frozen; frozen != "" && atEnd && m.Accept == protocol.NodeLeading {
		// Without a quorum, this node cannot know where the partition ends.
		return port.Refused(protocol.CodeReadOnlyDegraded, frozen)
	}
	wait := min(time.Duration(m.WaitMs)*time.Millisecond, d.s.cfg.PollMaxWait)
	d.fetcher.Start(sink, req, m, &p.Partition, d.monotonicNow+wait)
	return nil
}

// readablePartition returns the partition for a FETCH, QUERY or TRACE, or the reason why it cannot be read. accept is
// the node role with the stalest data that the client accepts.
func (d *Loop) readablePartition(
	client Client, topic uint32, incarnation uint64, id uint16, accept protocol.NodeRole,
) (*partition, *port.Refusal) {
	st := &d.s.state
	role, _ := d.s.cfg.Replica.Role()
	t, ok := d.topics.Registry().Topic(uint16(topic))
	unnamed := incarnation == protocol.UnknownIncarnation
	ok = ok && !IsHidden(t.Name) && topic <= math.MaxUint16 && (unnamed || incarnation == t.Incarnation)
	switch {
	case !d.servesReads():
		return nil, port.Refused(protocol.CodeCatchupRequired, NotReadableText)
	case role == protocol.NodeIsolated && accept == protocol.NodeFollowing:
		return nil, port.Refused(protocol.CodeCatchupRequired, leaderLostText)
	case st.Quarantined:
		return nil, port.Refused(protocol.CodeMetadataQuarantined, "")
	case st.Standby && (!ok || d.host.JournalIncarnation(d.journal, t.ID) != t.Incarnation):
		return nil, port.Refused(protocol.CodeCatchupRequired, UnknownHereText) // each journal follows at its own pace
	case st.Standby && t.Settings.Compacted(): // its trims, parcels and files advance separately
		return nil, port.Refused(protocol.CodeCatchupRequired, leaderOnlyText)
	case !ok && st.Frozen != "":
		return nil, port.Refused(protocol.CodeReadOnlyDegraded, st.Frozen) // another leader may have created it
	case !ok:
		return nil, port.Refused(protocol.CodeUnknownTopic, "the topic was deleted or never existed; look it up again")
	case unnamed && port.IsStale(t, client):
		return nil, port.Refused(protocol.CodeMutationFenced, port.StaleIDText)
	}
	// A read without a client is the Kafka listener's, which has translated the partition itself.
	if err := port.CheckShare(t.Route, client); err != nil && client != nil {
		code, _ := protocol.CodeOf(err)
		return nil, port.Refused(code, port.ErrorText(err, code))
	}
	switch { // another leader may have added the partition
	case id < t.Partitions:
	case st.Standby:
		return nil, port.Refused(protocol.CodeCatchupRequired, partitionUnknownHereText)
	case st.Frozen != "":
		return nil, port.Refused(protocol.CodeReadOnlyDegraded, st.Frozen)
	default:
		return nil, port.Refused(protocol.CodeUnknownPartition, "")
	}
	p := d.partition(t.ID, id)
	if p.damaged {
		return nil, port.Refused(d.s.cfg.Replica.quarantineCode(), faultText(p, p.effectiveFirst(), wal.ErrCorrupt))
	}
	if st.Standby && d.compactedAheadOfMetadata(p, t.Incarnation) {
		return nil, port.Refused(protocol.CodeCatchupRequired, leaderOnlyText)
	}
	return p, nil
}

// servesReads reports whether the loop's partitions may be read. A leader has checks of its own.
func (d *Loop) servesReads() bool {
	st := &d.s.state
	if st.serving() {
		return true
	}
	_, readable := d.s.cfg.Replica.Role()
	return readable && !st.Detached && !st.Quarantined && !d.ledger.silenced && d.ledger.err == nil
}

// tickStandby replaces tick while another node leads. It returns when the next turn is due, on the lease clock.
func (d *Loop) tickStandby() (next time.Duration, due bool) {
	if !d.servesReads() {
		d.refuseReads()
	}
	d.fetcher.Step(d.monotonicNow, d.wallMs)
	next = d.fetcher.Next()
	return next - d.monotonicNow + d.leaseNow, next != 0
}

// refuseReads fails the reads in progress. Their connections outlive the engine, and would otherwise wait forever.
func (d *Loop) refuseReads() {
	d.fetcher.Refuse(protocol.CodeCatchupRequired, NotReadableText)
	d.searches.Refuse()
	d.flush()
}

// maxFollowerFetchReads bounds a follower's disk reads for FETCH per journal, because commits wait for the same disk.
const maxFollowerFetchReads = 4

// configureFetcher adapts the fetcher to the node's role.
func (d *Loop) configureFetcher() {
	d.fetcher.MaxReads, d.fetcher.Sent = 0, nil
	if replica := d.s.cfg.Replica; replica != nil && d.s.state.Standby {
		d.fetcher.MaxReads, d.fetcher.Sent = maxFollowerFetchReads, &replica.FetchedBytes
	}
}
