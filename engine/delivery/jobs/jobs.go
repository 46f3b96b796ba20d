// Package jobs implements message ids (PUB_ONCE) and cancellation (CANCEL). A Manager runs in each delivery loop, for
// the partitions of that loop's journal; see docs/internals/delivery.md#jobs.
//
// Its state is two tables of the ledger: the ids, and a mark for each cancelled message. A message and its id are
// stored by one write, as are a mark and the release of the message's id. Followers and recovery only apply those
// writes. The package has no locks, so call it only in its loop's turn or while the loops are paused.
package jobs

import (
	"cmp"
	"log/slog"
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/protocol"
)

// Config is what a Manager needs from the loop that runs it.
type Config struct {
	// MaxIDs is how many message ids the journal holds. 0 means DefaultMaxIDs.
	MaxIDs     int
	Logger     *slog.Logger
	Topics     *port.RegistryHolder
	Ledger     Ledger
	Clock      Clock
	Node       Node
	Responder  Responder
	Partitions Partitions
	Readers    Readers
	Finder     logread.MessageFinder
	// OnPublished is called for each PUB_ONCE that gets an OK, with its port.Request.ReadAt.
	OnPublished func(topic uint16, readAt time.Duration)
}

// Ledger reads and writes the packed tables of a journal's ledger.
type Ledger interface {
	Packed(id ledger.TableID) *ledger.PackedTable
	// Propose starts a write. If it returns a refusal, w.Done is not called.
	Propose(w *port.Write) *port.Refusal
	// Unwritable returns why nothing can be written at the moment, or nil.
	Unwritable() *port.Refusal
}

// Clock is the time at the start of the loop's turn, in Unix milliseconds.
type Clock interface {
	WallMs() uint64
	// AgeReferenceMs returns the time against which an age of limitMs is measured. It lags behind WallMs after the
	// wall clock has jumped forward.
	AgeReferenceMs(limitMs uint64) uint64
}

// Node describes the broker's place in its cluster.
type Node interface {
	// LeaseHasEnded reports whether another node may have become the leader.
	LeaseHasEnded() bool
	// ReadRefusal returns the response to a request whose message could not be read.
	ReadRefusal(err error) *port.Refusal
}

// Responder completes requests. It does not keep a frame after the call.
type Responder interface {
	Reply(c port.Client, req uint64, frame []byte)
	// Refuse responds with an error, and closes the connection if the error's code requires that.
	Refuse(r *port.Request, refusal *port.Refusal)
}

// Partitions looks up the partitions of the journal.
type Partitions interface {
	// Resolve returns the partition that a client's request names, or why it cannot be served.
	Resolve(c port.Client, topic uint32, incarnation uint64, id uint16) (*logread.Partition, *port.Refusal)
	// Get returns a partition, or nil if it is unknown.
	Get(topic, id uint16) *logread.Partition
	// Incarnation returns the incarnation of a topic id, even while the topic is being deleted.
	Incarnation(topic uint16) uint64
	// IsQuarantined reports whether the partition may have messages after its Last.
	IsQuarantined(p *logread.Partition) bool
}

// Readers are the consumer groups that read a partition.
type Readers interface {
	// CheckCancel returns why the groups do not allow message seq to be cancelled now, or nil.
	CheckCancel(p *logread.Partition, seq ledger.Sequence, m *logread.StoredMessage) *port.Refusal
	// SkipIfWaiting skips a cancelled message in the groups in which it holds up other messages.
	SkipIfWaiting(p *logread.Partition, seq ledger.Sequence)
	// Wake resumes the groups that have stopped at a message whose state was CancelInDoubt.
	Wake(p *logread.Partition)
}

// Manager serves PUB_ONCE and CANCEL for one journal.
type Manager struct {
	// Marks says which messages are cancelled. Readers consult it before they deliver a message.
	Marks Marks

	ids                    idTable
	publisher              oncePublisher
	canceller              canceller
	idSweeper, markSweeper expiredRowSweeper
}

// New returns the manager of a journal.
func New(cfg Config) *Manager {
	cfg.MaxIDs = cmp.Or(cfg.MaxIDs, DefaultMaxIDs)
	m := &Manager{
		Marks: Marks{rowLockingTable: newRowLockingTable(cfg.Ledger, ledger.CancelTable), parts: cfg.Partitions},
		ids:   idTable{rowLockingTable: newRowLockingTable(cfg.Ledger, ledger.DedupTable), clock: cfg.Clock},
	}
	handler := requestHandler{Config: &cfg}
	m.publisher = oncePublisher{requestHandler: handler, ids: &m.ids, uncommittedIDsByTopic: make(map[uint16]int)}
	m.canceller = canceller{requestHandler: handler, ids: &m.ids, marks: &m.Marks}
	m.idSweeper = expiredRowSweeper{
		table: &m.ids.rowLockingTable, isExpired: m.ids.rowExpired, ledger: cfg.Ledger, topics: cfg.Topics,
	}
	m.markSweeper = expiredRowSweeper{
		table: &m.Marks.rowLockingTable, isExpired: m.Marks.rowExpired, ledger: cfg.Ledger, topics: cfg.Topics,
	}
	return m
}

// Handle queues or refuses a PUB_ONCE or a CANCEL. payload is borrowed. An error means that the request is malformed.
func (m *Manager) Handle(r *port.Request, payload []byte) error {
	if r.Op == protocol.OpCancel {
		return m.canceller.handle(r, payload)
	}
	return m.publisher.handle(r, payload)
}

// HasRows reports whether the journal holds any id or cancellation.
func (m *Manager) HasRows() bool { return m.ids.Len() > 0 || m.Marks.Len() > 0 }

// HasRowsOfTopic reports whether the journal holds an id or a cancellation of p's topic.
func (m *Manager) HasRowsOfTopic(p *logread.Partition) bool {
	key := m.Marks.rowKeyOf(p, 0)
	return m.ids.TopicLen(key)+m.Marks.TopicLen(key) > 0
}

// IDCount returns how many ids of a topic the journal holds.
func (m *Manager) IDCount(t *port.Topic) int {
	return m.ids.TopicLen(ledger.NewPackedKey(t.ID, t.Incarnation, 0, [16]byte{}))
}

// HeldIDs summarizes message ids that have not expired.
type HeldIDs struct {
	Count        uint64
	LastExpiryMs uint64
}

// AddKeyedIDs adds to held the ids of a topic that a repeat could miss if keys moved to other partitions. If the topic
// has any id, that costs a pass over the whole table.
func (m *Manager) AddKeyedIDs(t *port.Topic, held *HeldIDs) {
	if m.IDCount(t) == 0 {
		return
	}
	for i := range m.ids.Len() {
		key, value := m.ids.At(i)
		if topic, incarnation := key.Topic(); topic != t.ID || incarnation != t.Incarnation {
			continue
		}
		if row := decodeIDRow(value); !row.cancelled && !row.keyless && !m.ids.rowExpired(key, value) {
			held.Count++
			held.LastExpiryMs = max(held.LastExpiryMs, row.dueMs+uint64(row.windowMs))
		}
	}
}

// Tick proposes the writes that are ready, and returns when to call it again, or 0. A request that waits for a locked
// row needs no timer, because the loop takes a turn when the write that holds the lock ends.
func (m *Manager) Tick(now time.Duration) (next time.Duration) {
	if len(m.publisher.queue) > 0 {
		m.publisher.startQueued()
	}
	if len(m.canceller.queue) > 0 || len(m.canceller.repairedRowKeys) > 0 {
		m.canceller.advanceRequests()
	}
	if !m.HasRows() {
		return 0
	}
	return container.EarlierDeadline(m.idSweeper.tick(now), m.markSweeper.tick(now))
}

// RefuseQueued responds with an error to the requests that have not joined a write yet. Requests that are part of a
// write in flight get their error through Write.OnStalled.
func (m *Manager) RefuseQueued(code protocol.ErrorCode, text string) {
	refusal := port.NewRefusal(code, text)
	m.publisher.refuseQueued(refusal)
	m.canceller.refuseQueued(refusal)
}

// ForgetLostMessages removes the marks and ids of messages beyond the ends of their partitions. Call it after the
// recovery of a standalone broker.
func (m *Manager) ForgetLostMessages() {
	m.canceller.uncancelLostMessages()
	m.ids.expireLostIDs(m.Marks.parts)
}

// Stats counts ids and cancelled messages. coord.JobStats documents the fields.
type Stats struct {
	IDs                                   uint64
	IDTableUsage, CancelTableUsage        float64
	Duplicates, RefusedIDs, Cancellations uint64
}

// AddStats adds the journal's counts to sum. A usage is that of the fullest journal.
func (m *Manager) AddStats(sum *Stats) {
	sum.IDs += uint64(m.ids.Len())
	sum.IDTableUsage = max(sum.IDTableUsage, float64(m.ids.Len())/float64(m.publisher.MaxIDs))
	sum.CancelTableUsage = max(sum.CancelTableUsage, float64(m.Marks.Len())/MaxMarkRows)
	sum.Duplicates += m.publisher.duplicateCount
	sum.RefusedIDs += m.publisher.refusedIDCount
	sum.Cancellations += m.canceller.cancelledCount
}
