package coord

import (
	"math"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// onFetch checks a FETCH and hands it to the fetcher.
func (d *delivery) onFetch(r *Request, m *protocol.Fetch) {
	refuse := func(code protocol.ErrorCode, text string) { d.c.answerErr(r.Client, r.Req, r.Op, code, text) }
	registry := d.c.Registry()
	t, ok := registry.Topic(uint16(m.TopicID))
	ok = ok && m.TopicID <= math.MaxUint16 && (m.Incarnation == protocol.UnknownIncarnation || m.Incarnation == t.Incarnation)
	switch {
	case registry.Quarantined():
		refuse(protocol.CodeMetadataQuarantined, "")
	case !ok && d.c.frozen != "": // another leader may have created it
		refuse(protocol.CodeReadOnlyDegraded, d.c.frozen)
	case !ok:
		refuse(protocol.CodeUnknownTopic, "the topic was deleted or never existed; look it up again")
	case m.Incarnation == protocol.UnknownIncarnation && t.RefuseStale(r.Client, r.Req, r.Op):
	case m.Partition >= t.Partitions:
		refuse(protocol.CodeUnknownPartition, "")
	default:
		p := d.partition(t.ID, m.Partition)
		if d.c.frozen != "" && (m.Start != protocol.FetchFromSequence || wal.Sequence(max(m.Position, 1)) > p.Last) {
			refuse(protocol.CodeReadOnlyDegraded, d.c.frozen) // without a quorum, this node cannot know where the partition ends
			return
		}
		if p.damaged {
			refuse(protocol.CodeInternal, faultText(p, p.begin(), wal.ErrCorrupt))
			return
		}
		wait := min(time.Duration(m.WaitMs)*time.Millisecond, d.c.opts.PollMaxWait)
		d.fetcher.Start(fetchConn{r.Client}, r.Req, m, &p.Partition, d.c.real+wait)
	}
}

// readForFetch implements logread.Fetcher.Read.
func (d *delivery) readForFetch(r *wal.ReadRequest) {
	r.Done = d.deps.readDone
	d.c.store.Read(d.c.placement(r.Stream.Topic, r.Stream.Partition), r)
}

// fetching implements deliverer.
func (d *delivery) fetching() bool { return d.fetcher.Open() > 0 }

// FileSender is an optional interface of a Client that can send from a file without copying it to user space.
type FileSender interface {
	// SendsFiles reports whether PushFile may be called. It is false for TLS and WebSocket connections.
	SendsFiles() bool
	// PushFile is Client.PushValue for n bytes of a file.
	PushFile(head []byte, fd int, off, n int64, owner Releaser)
}

// fetchConn adapts a Client to logread.Conn.
type fetchConn struct{ client Client }

func (c fetchConn) Respond(req uint64, frame []byte) {
	c.client.Complete(req, frame)
	c.client.Flush()
}

func (c fetchConn) Send(head, records []byte, owner interface{ Release() }) {
	c.client.PushValue(head, records, owner)
}

func (c fetchConn) SendsFiles() bool {
	files, ok := c.client.(FileSender)
	return ok && files.SendsFiles()
}

func (c fetchConn) SendFile(head []byte, f *wal.FileRange) {
	c.client.(FileSender).PushFile(head, f.FD, f.Offset, f.Length, f)
}

func (c fetchConn) Congested() bool { return c.client.Outstanding() > OutboundPause }
