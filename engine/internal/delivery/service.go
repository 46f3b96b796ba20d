// Package delivery sends messages to consumers and keeps the delivery ledger, with one Loop for each journal. A loop
// owns the journal's cursors, tail cache, cold reads and fetches. It takes committed rounds, ACK, NACK, ACK_RANGES,
// FETCH, CREDIT and PULL through its own inbox, so the message path does not involve the coordinator.
//
// In this package a reader (groupReader) delivers one partition to one consumer group, and a consumer is the state of
// one subscription. The tail is the recent rounds that a loop keeps in memory. Leases and retries are timed by the
// lease clock (Clock), which stops while the broker cannot serve consumers; real time is the monotonic clock.
//
// State is guarded in one of three ways:
//
//   - Partitions, readers, dead letters, delays and transactions belong to their loop.
//   - A consumer's credit, PULLs and ready partitions span loops and are guarded by consumer.mu. The loop of its next
//     ready partition serves it and then passes it on, so partitions share credit in rotation and a PULL's OK
//     follows the messages of all loops.
//   - Groups, subscriptions, ownership and State change only while the coordinator has paused all loops. Pause first
//     handles what the loops have queued, so a LEAVE, a CONTROL_ACK or a disconnect never overtakes an earlier ACK.
//
// Methods of Service require a pause unless they say otherwise. Locks are taken in the order Loop.driving,
// Service.pauseLock, consumer.mu, either workQueue.mu or pullTimers.mu, and last suspectScheduler.mu.
package delivery

import (
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/internal/txn"
	"github.com/mortarmq/mortarmq/engine/internal/txnrange"
	"github.com/mortarmq/mortarmq/internal/loopwatch"
	"github.com/mortarmq/mortarmq/wal"
)

// Config configures a Service. Every field but Replicated, Replica and TinyTimers is required.
type Config struct {
	Host   Host
	Topics *port.Topics
	Log    port.Log
	Store  port.Store
	Clock  *Clock
	Logger *slog.Logger
	Place  port.Placement
	// Sleepers has an element for each journal. Loops that are driven by Step may share one.
	Sleepers []port.Sleeper

	// Lease and MaxAttempts apply to groups without settings of their own.
	Lease       time.Duration
	MaxAttempts int
	// DrainTime is added to a group's handover time to give how long leases stay valid while their partition is being
	// revoked.
	DrainTime   time.Duration
	PollMaxWait time.Duration
	// MaxOpen and TailBytes are divided among the loops. A loop's part of MaxOpen has a minimum; see newLoop.
	MaxOpen   int
	TailBytes int64
	Seed      uint64
	// Replicated is set in a cluster, where other nodes have the messages that are missing here.
	Replicated bool
	// Replica is nil on a standalone broker.
	Replica *Replica
	// TinyTimers is for tests; see tinyTimerLimits.
	TinyTimers bool
}

// State is what the loops need to know about the node.
type State struct {
	Epoch wal.Epoch
	// Standby is set while another node leads. The loops then apply committed rounds and serve only reads. Detached is
	// set if this node was deposed or can no longer follow. The loops then ignore rounds.
	Standby, Detached bool
	// Quarantined is set if the metadata cannot be trusted.
	Quarantined bool
	// Frozen is the reason why nothing can be committed for the moment, and Failed is the reason why nothing can ever
	// be committed again. Each is empty if it does not apply.
	Frozen, Failed string
}

func (st *State) serving() bool { return !st.Standby && !st.Detached }

// Service holds the delivery loops of a broker and the state that they share.
type Service struct {
	// HostPulse shows the coordinator's progress to the watcher of stalled loops. Pause updates it while the
	// coordinator waits for the loops and handles their inboxes.
	HostPulse loopwatch.Pulse

	cfg    Config
	layout port.Layout
	loops  []*Loop

	kafkaTxns *txnrange.Service

	// pauseLock is held for reading during a loop's turn and for writing during a pause. It guards the fields below it.
	pauseLock             sync.RWMutex
	paused                bool
	state                 State
	groups                groupTable
	subscriptionsByClient map[uint64][]*Subscription // by client id, then by subscription id - 1
	txns                  *txn.Service
	// hostAwaitsLedgerCommit is set while the coordinator waits for a ledger record to commit.
	hostAwaitsLedgerCommit bool
	// committingResets wait for their moves to commit, and scanningResets are still scanning for delayed messages.
	// activeResets counts all resets in progress, including those that are looking up their floors.
	committingResets     []*groupReset
	scanningResets       []*groupReset
	activeResets         int
	nextAckRefusalScanAt time.Duration // when RefuseACKs may walk through all groups again

	lastDeliveryIDBlockEnd atomic.Uint64 // the counter from which loops take blocks of ids; see deliveryIDs
	stopping               atomic.Bool
	usesKeyOrder           atomic.Bool // a group with order per key has been opened
	streamingUntil         atomic.Int64
}

// New returns a service before recovery.
func New(cfg Config) *Service {
	s := &Service{cfg: cfg, groups: make(groupTable), subscriptionsByClient: make(map[uint64][]*Subscription)}
	s.layout = port.Layout{Journals: len(cfg.Sleepers), Place: cfg.Place}
	s.txns = txn.New(txn.Config{
		Topics: cfg.Topics, EnsureTopic: cfg.Host.EnsureTopic, Place: cfg.Place, Logger: cfg.Logger,
		Replicated: cfg.Replicated,
	})
	s.kafkaTxns = txnrange.New(cfg.Topics, cfg.Place, cfg.Clock, cfg.Logger)
	for journal := range cfg.Sleepers {
		d := newLoop(s, journal)
		s.loops = append(s.loops, d)
		s.kafkaTxns.Add(&d.tables, txnPartitions{d})
	}
	return s
}

// Loops returns the loops, by journal. Any goroutine may call it.
func (s *Service) Loops() []*Loop { return s.loops }

// Transactions returns the broker's transactional messages. Any goroutine may call it.
func (s *Service) Transactions() *txn.Service { return s.txns }

// Home returns the loop for a client's requests that name no partition. Any goroutine may call it.
func (s *Service) Home(c Client) *Loop { return s.loops[s.layout.Home(c)] }

func (s *Service) loopOf(topic, partition uint16) *Loop {
	return s.loops[s.cfg.Place(topic, partition)]
}

// Pause waits for the turns in progress, keeps the loops from starting others and handles what they have queued. It
// does not wait for a disk. Only the coordinator calls it, and may repeat it before Resume.
func (s *Service) Pause() {
	if !s.paused {
		s.HostPulse.WaitFor(s.pauseLock.Lock)
		s.paused = true
	}
	for _, d := range s.loops {
		s.HostPulse.Beat()
		d.drainInbox()
	}
}

// Paused reports whether the loops are paused. Only the coordinator may call it, with or without a pause.
func (s *Service) Paused() bool { return s.paused }

// RunPauseRequests does the work for which loops have requested a pause with Host.RequestPause.
func (s *Service) RunPauseRequests() {
	s.finishResets()
	for _, d := range s.loops {
		if d.pause.requested {
			d.pause.requested = false
			d.deadLetters.tick(d.leaseNow)
			d.txns.AdvanceDeadLettering(d.leaseNow)
		}
	}
}

// Resume ends a pause. awaited says that the coordinator is waiting for a ledger record to commit. The loops then call
// Host.RequestPause after each committed ledger record, until the next Resume.
func (s *Service) Resume(awaited bool) {
	s.paused, s.hostAwaitsLedgerCommit = false, awaited || len(s.committingResets) > 0
	s.pauseLock.Unlock()
	for _, d := range s.loops {
		d.inbox.Push(event{kind: evWake})
	}
}

// pauseRequest lets a loop's parts ask for a pause. It implements txn.Pause.
type pauseRequest struct {
	paused       *bool
	requestPause func() // Host.RequestPause
	requested    bool   // a pause was requested, and Service.RunPauseRequests has not run since
}

// Exclusive reports whether the caller may touch the metadata and other loops' state. If not, it requests a pause in
// which to retry.
func (p *pauseRequest) Exclusive() bool {
	if !*p.paused && !p.requested {
		p.requested = true
		p.requestPause()
	}
	return *p.paused
}

func (p *pauseRequest) Requested() bool { return p.requested }

// SetState replaces the node's state as the loops see it, and stops or restarts the lease clock to match.
func (s *Service) SetState(st State) {
	s.state = st
	for _, d := range s.loops {
		d.configureFetcher()
	}
	s.cfg.Clock.setFrozen(st.Frozen != "")
}

// Stopping reports that the broker is shutting down and is about to close its connections. Messages in flight on those
// connections then do not count as failed attempts. Any goroutine may call it.
func (s *Service) Stopping() { s.stopping.Store(true) }

const (
	// A turn that sends at least streamingMinBytes makes Streaming report true for streamingDuration.
	streamingMinBytes = 64 << 10
	streamingDuration = 10 * time.Millisecond
)

// Streaming reports whether a loop has just sent a large amount of data to consumers. Any goroutine may call it.
func (s *Service) Streaming() bool {
	return s.cfg.Clock.Monotonic() < time.Duration(s.streamingUntil.Load())
}
