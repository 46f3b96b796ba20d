package coord

import (
	"github.com/mortarmq/mortarmq/engine/internal/delivery"
	"github.com/mortarmq/mortarmq/engine/internal/logread"
	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// loopHost implements delivery.Host. Every delivery.Client came from this package and is a Client.
type loopHost struct{ c *Coordinator }

func (h loopHost) Topic(id uint16) (delivery.Topic, bool) {
	t, ok := h.c.Registry().Topic(id)
	if !ok {
		return delivery.Topic{}, false
	}
	return delivery.Topic{ID: t.ID, Partitions: t.Partitions, Name: t.Name, Incarnation: t.Incarnation, Index: t.Index}, true
}

func (h loopHost) FeatureLevel() feature.Level { return feature.Level(h.c.Registry().FeatureLevel()) }
func (h loopHost) JournalIncarnation(journal int, topic uint16) uint64 {
	return h.c.ids.adopted[journal].Of(topic)
}

func (h loopHost) RefuseStale(topic uint16, c delivery.Client, req uint64, op protocol.Op) bool {
	t, ok := h.c.Registry().Topic(topic)
	return ok && t.RefuseStale(c.(Client), req, op)
}

func (h loopHost) RefuseShare(topic uint16, c delivery.Client, req uint64, op protocol.Op) bool {
	t, ok := h.c.Registry().Topic(topic)
	return ok && t.Route != nil && h.c.RefuseShare(t, c.(Client), req, op)
}

func (loopHost) PushOwned(c delivery.Client, frames []byte, owner delivery.Releaser) {
	c.(Client).PushOwned(frames, owner)
}

func (loopHost) PushValue(c delivery.Client, head, value []byte, owner delivery.Releaser) {
	c.(Client).PushValue(head, value, owner)
}

func (loopHost) FetchConn(c delivery.Client) logread.Conn { return fetchConn{c.(Client)} }

func (h loopHost) Summon()                             { h.c.inbox.Push(event{kind: evSummon}) }
func (h loopHost) ReadDone(req *wal.ReadRequest)       { h.c.ReadDone(req) }
func (h loopHost) Troubled(text string)                { h.c.troubled(text) }
func (h loopHost) CannotFollow(journal int, err error) { h.c.cannotFollow(journal, err) }
func (h loopHost) Meta() *metadata.State               { return h.c.meta }
func (h loopHost) Writable() error                     { return h.c.writable() }

// Withholds implements delivery.Withholder.
func (h loopHost) Withholds(g *metadata.Group) bool { return h.c.definitions.deliveries.holds(g) }

func (h loopHost) EnsureTopic(name string, partitions uint16, done func(uint16, error)) {
	h.c.ensureSystemTopic(name, partitions, func(topic uint16, err error) {
		h.c.paused()
		done(topic, err)
	})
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
