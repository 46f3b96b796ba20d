package coord

import (
	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/wal"
)

// loopHost implements delivery.Host.
type loopHost struct{ c *Coordinator }

func (h loopHost) JournalIncarnation(journal int, topic uint16) uint64 {
	return h.c.ids.adopted[journal].Of(topic)
}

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
