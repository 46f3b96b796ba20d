package delivery

import (
	"math"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// Refusals of a node that does not lead. They come with 0x6007, which sends the client to another node.
const (
	NotReadableText = "this node serves no reads while it catches up or is repaired: use another node"
	UnknownHereText = "this node does not know the topic, but it is not the leader and may be behind: retry, or use the leader"
	isolatedText    = "this node has lost its leader, so its data may be outdated: use another node"
)

// onFetch checks a FETCH and hands it to the fetcher.
func (d *Loop) onFetch(r *Request, m *protocol.Fetch) {
	p := d.readable(r, m.TopicID, m.Incarnation, m.Partition, m.Accept)
	if p == nil {
		return
	}
	atEnd := m.Start != protocol.FetchFromSequence || wal.Sequence(max(m.Position, 1)) > p.Last
	if frozen := d.s.state.Frozen; frozen != "" && atEnd && m.Accept == protocol.NodeLeading {
		d.answerErr(r.Client, r.Req, r.Op, protocol.CodeReadOnlyDegraded, frozen) // without a quorum, this node cannot know where the partition ends
		return
	}
	wait := min(time.Duration(m.WaitMs)*time.Millisecond, d.s.cfg.PollMaxWait)
	d.fetcher.Start(d.host.FetchConn(r.Client), r.Req, m, &p.Partition, d.real+wait)
}

// readable returns the partition that a read without a group names, or refuses the request and returns nil. accept is the least current role
// that the client takes.
func (d *Loop) readable(r *Request, topic uint32, incarnation uint64, id uint16, accept protocol.NodeRole) *partition {
	refuse := func(code protocol.ErrorCode, text string) { d.answerErr(r.Client, r.Req, r.Op, code, text) }
	st := &d.s.state
	role, _ := d.s.cfg.Replica.Role()
	t, ok := d.host.Topic(uint16(topic))
	ok = ok && t.Name != TimerTopic && topic <= math.MaxUint16 && (incarnation == protocol.UnknownIncarnation || incarnation == t.Incarnation)
	switch {
	case !d.servesReads():
		refuse(protocol.CodeCatchupRequired, NotReadableText)
	case role == protocol.NodeIsolated && accept == protocol.NodeFollowing:
		refuse(protocol.CodeCatchupRequired, isolatedText)
	case st.Quarantined:
		refuse(protocol.CodeMetadataQuarantined, "")
	case st.Standby && (!ok || d.host.JournalIncarnation(d.journal, t.ID) != t.Incarnation): // each journal follows at its own pace
		refuse(protocol.CodeCatchupRequired, UnknownHereText)
	case !ok && st.Frozen != "": // another leader may have created it
		refuse(protocol.CodeReadOnlyDegraded, st.Frozen)
	case !ok:
		refuse(protocol.CodeUnknownTopic, "the topic was deleted or never existed; look it up again")
	case incarnation == protocol.UnknownIncarnation && d.host.RefuseStale(t.ID, r.Client, r.Req, r.Op):
	case d.host.RefuseShare(t.ID, r.Client, r.Req, r.Op):
	case id >= t.Partitions:
		refuse(protocol.CodeUnknownPartition, "")
	default:
		p := d.partition(t.ID, id)
		if !p.damaged {
			return p
		}
		refuse(protocol.CodeInternal, faultText(p, p.begin(), wal.ErrCorrupt))
	}
	return nil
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

// standbyReads takes the place of tick while another node leads. It returns when the next turn is due, on the clock of d.now.
func (d *Loop) standbyReads() (next time.Duration, due bool) {
	if !d.servesReads() {
		d.refuseReads()
	}
	d.fetcher.Step(d.real, d.wallMs)
	next = d.fetcher.Next()
	return next - d.real + d.now, next != 0
}

// refuseReads ends the reads in progress. Their connections outlive the engine, and would wait for ever.
func (d *Loop) refuseReads() {
	d.fetcher.Refuse(protocol.CodeCatchupRequired, NotReadableText)
	d.searches.Refuse()
	d.flush()
}

// standbyFetchReads bounds a follower's disk reads for FETCH per journal, because commits wait for the same disk.
const standbyFetchReads = 4

// configureFetcher adapts the fetcher to the node's role.
func (d *Loop) configureFetcher() {
	d.fetcher.MaxReads, d.fetcher.Sent = 0, nil
	if replica := d.s.cfg.Replica; replica != nil && d.s.state.Standby {
		d.fetcher.MaxReads, d.fetcher.Sent = standbyFetchReads, &replica.FetchedBytes
	}
}

// readForFetch implements logread.Fetcher.Read.
func (d *Loop) readForFetch(r *wal.ReadRequest) {
	r.Done = d.reads.done
	d.s.cfg.Store.Read(d.journal, r)
}
