// Package txn implements transactional messages. A Manager runs in each delivery loop, for that loop's journal.
//
// A transactional message waits in the ledger's pending table, where no reader can see it. A commit is one write that
// appends the message to its partition, deletes the pending row and stores the outcome, so the message appears exactly
// once whenever the broker dies.
//
//	preparing ──▶ pending ──▶ ending ──▶ committed or rolled back
//	                 ▲──refused──┘ └──▶ awaitingDeadLetter ──▶ dead-lettered
//
// Only the leader has this state; it builds it from the tables when it starts to lead. The package has no locks: state
// that spans journals changes only during a pause, when the coordinator has stopped all loops.
package txn

import (
	"log/slog"
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/wal"
)

// Config is what the managers of all journals share.
type Config struct {
	Topics *port.RegistryHolder
	// EnsureTopic creates a topic unless it exists. Call it only while the loops are paused. It calls done once, during
	// the same pause or a later one.
	EnsureTopic func(name string, partitions uint16, done func(topic uint16, err error))
	JournalOf   port.Placement
	Logger      *slog.Logger
	IsClustered bool // the broker is part of a cluster, so a newer leader may exist
}

// LoopDeps is what a Manager needs from the loop that runs it.
type LoopDeps struct {
	Ledger         Ledger
	Clock          Clock
	Responder      Responder
	PauseRequester PauseRequester
}

// Ledger reads and writes the keyed tables of a journal's ledger.
type Ledger interface {
	Table(id ledger.TableID) *ledger.Table
	// Propose starts a write. If it returns a refusal, w.Done is not called.
	Propose(w *port.Write) *port.Refusal
	// Unwritable returns why nothing can be written at the moment, or nil.
	Unwritable() *port.Refusal
	// Position returns the leader epoch and the last ledger record that was applied.
	Position() (wal.Epoch, wal.Sequence)
	// Do runs f on the journal's loop, where f may call the other methods. It returns false without running f if the
	// loop has stopped. Any goroutine may call it.
	Do(f func()) bool
}

// Clock is the time at the start of the loop's turn.
type Clock interface {
	Now() time.Duration // stops while there is no quorum
	WallMs() uint64
	// AgeReferenceMs returns the time against which an age of limitMs is measured. It lags behind WallMs after a
	// restore or a step of the clock.
	AgeReferenceMs(limitMs uint64) uint64
}

// Responder sends frames to clients, and flushes their connections at the end of the loop's turn. It does not keep a
// frame after the call.
type Responder interface {
	Reply(c port.Client, req uint64, frame []byte)
	Push(c port.Client, frame []byte)
}

// PauseRequester lets a Manager request that the coordinator pause all delivery loops. During that pause, the Manager's
// loop calls Manager.AdvanceDeadLettering.
type PauseRequester interface {
	// IsPausedElseRequest reports whether all delivery loops are paused. If they are not, it requests a pause.
	IsPausedElseRequest() bool
	Requested() bool
}

// Service holds the transaction managers of all journals, and the producers that they share.
type Service struct {
	cfg           Config
	managers      []*Manager // by journal
	producerTable producerTable
}

// New returns a service without journals.
func New(cfg Config) *Service {
	return &Service{cfg: cfg,
		producerTable: producerTable{make(map[producerScope]*producerGroup), make(map[uint64][]producerScope)}}
}

// AddJournal creates and returns the manager of the next journal. Add all journals, in order, before anything else is
// called.
func (s *Service) AddJournal(j LoopDeps) *Manager {
	t := &Manager{
		Config: s.cfg, LoopDeps: j, journalIndex: len(s.managers), producerTable: &s.producerTable,
		openByKey: make(map[string]*transaction), rollbackQueue: writeQueue{allowedOnFullDisk: true},
	}
	s.managers = append(s.managers, t)
	for _, m := range s.managers {
		m.allManagers = s.managers
	}
	return t
}

// OnTopicDeleted schedules the rollback of a topic's pending transactions. Call it only while the loops are paused.
func (s *Service) OnTopicDeleted(topic uint16) {
	for _, t := range s.managers {
		t.makeTimersDue(func(tx *transaction) bool { return tx.topic == topic })
	}
}
