package delivery

import (
	"math"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// onFetch checks a FETCH and hands it to the fetcher.
func (d *Loop) onFetch(r *Request, m *protocol.Fetch) {
	refuse := func(code protocol.ErrorCode, text string) { d.answerErr(r.Client, r.Req, r.Op, code, text) }
	t, ok := d.host.Topic(uint16(m.TopicID))
	ok = ok && m.TopicID <= math.MaxUint16 && (m.Incarnation == protocol.UnknownIncarnation || m.Incarnation == t.Incarnation)
	switch {
	case d.s.state.Quarantined:
		refuse(protocol.CodeMetadataQuarantined, "")
	case !ok && d.s.state.Frozen != "": // another leader may have created it
		refuse(protocol.CodeReadOnlyDegraded, d.s.state.Frozen)
	case !ok:
		refuse(protocol.CodeUnknownTopic, "the topic was deleted or never existed; look it up again")
	case m.Incarnation == protocol.UnknownIncarnation && d.host.RefuseStale(t.ID, r.Client, r.Req, r.Op):
	case m.Partition >= t.Partitions:
		refuse(protocol.CodeUnknownPartition, "")
	default:
		p := d.partition(t.ID, m.Partition)
		if d.s.state.Frozen != "" && (m.Start != protocol.FetchFromSequence || wal.Sequence(max(m.Position, 1)) > p.Last) {
			refuse(protocol.CodeReadOnlyDegraded, d.s.state.Frozen) // without a quorum, this node cannot know where the partition ends
			return
		}
		if p.damaged {
			refuse(protocol.CodeInternal, faultText(p, p.begin(), wal.ErrCorrupt))
			return
		}
		wait := min(time.Duration(m.WaitMs)*time.Millisecond, d.s.cfg.PollMaxWait)
		d.fetcher.Start(d.host.FetchConn(r.Client), r.Req, m, &p.Partition, d.real+wait)
	}
}

// readForFetch implements logread.Fetcher.Read.
func (d *Loop) readForFetch(r *wal.ReadRequest) {
	r.Done = d.postRead
	d.s.cfg.Store.Read(d.journal, r)
}
