package delivery

import (
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/logread"
	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// OutboundPause and ZeroCopyMin are documented in package coord.
const (
	OutboundPause = 1 << 20
	ZeroCopyMin   = 16 << 10
)

// Client is the part of coord.Client whose signatures do not name that package. Host has the rest.
type Client interface {
	ID() uint64
	Complete(req uint64, frame []byte)
	CompleteLast(req uint64, frame []byte)
	Push(frames []byte)
	Flush()
	Outstanding() int
	Pulls() *atomic.Int32
}

// Releaser is memory with a reference count.
type Releaser interface{ Release() }

// Topic is what a loop needs to know of a topic.
type Topic struct {
	ID, Partitions uint16
	Name           string
	Incarnation    uint64
	Index          bool
}

// Host is the coordinator as the loops see it.
type Host interface {
	// Any loop may call these at any time.

	Topic(id uint16) (Topic, bool)
	// FeatureLevel returns the finalized feature level.
	FeatureLevel() feature.Level
	// JournalIncarnation returns the incarnation of a topic id that a journal's records belong to. It changes only during a pause.
	JournalIncarnation(journal int, topic uint16) uint64
	// RefuseStale refuses a request, and returns true, if its connection may mean an earlier topic by the id.
	RefuseStale(topic uint16, c Client, req uint64, op protocol.Op) bool
	// RefuseShare refuses a request, and returns true, if the topic is a share of a spread topic that the connection may not use.
	RefuseShare(topic uint16, c Client, req uint64, op protocol.Op) bool
	PushOwned(c Client, frames []byte, owner Releaser)
	PushValue(c Client, head, value []byte, owner Releaser)
	FetchConn(c Client) logread.Conn
	// Summon has the coordinator pause the loops and call Service.Attend.
	Summon()
	// ReadDone has the coordinator pause the loops and call Service.ReadDone.
	ReadDone(*wal.ReadRequest)
	// Troubled and CannotFollow report what only an operator can repair.
	Troubled(text string)
	CannotFollow(journal int, err error)

	// These are called only during a pause.

	Meta() *metadata.State
	// Writable returns why nothing can be committed, or nil.
	Writable() error
	// EnsureTopic creates one of the broker's own topics unless it exists. done is called once, during this pause or a later one.
	EnsureTopic(name string, partitions uint16, done func(topic uint16, err error))
}

// Log is the part of coord.Log that the loops use.
type Log interface {
	ProposeLedger(journal int, proposal uint64, value []byte) error
	ProposeMessage(topic, partition uint16, proposal uint64, key, head, value []byte) error
	Flush()
}

// recordLog is coord.RecordLog, and journalLog is coord.JournalLog.
type (
	recordLog interface {
		ProposeRecord(topic, partition uint16, proposal uint64, rec *wal.Record) error
	}
	journalLog interface{ FlushJournal(journal int) }
)

// Store is the part of coord.Store that the loops use.
type Store interface {
	Read(journal int, req *wal.ReadRequest)
	SaveSnapshot(journal int, kind wal.SnapshotKind, position uint64, data []byte)
}

// Sleeper is coord.Sleeper.
type Sleeper interface {
	Wake()
	Sleep(timeout time.Duration)
}
