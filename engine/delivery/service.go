// Package delivery sends messages to consumers and keeps the delivery ledger, with one Loop for each journal. A loop
// owns the journal's cursors, tail cache, cold reads and fetches. It takes committed rounds, ACK, NACK, ACK_RANGES,
// FETCH, CREDIT and PULL through its own inbox, so the message path does not involve the coordinator.
//
// In this package a reader (groupReader) delivers one partition to one consumer group, and a consumer is the state of
// one subscription. The tail is the recent rounds that a loop keeps in memory. A cursor's window holds the messages
// that the cursor has reached and not finished. A span is a range of sequences that stands for many delayed messages;
// see delays.go. Leases and retries are timed by the lease clock (Clock), which stops while the broker cannot serve
// consumers. "Real time" means the monotonic clock.
//
// State is guarded in one of three ways:
//
//   - Partitions, readers and delays belong to their loop. So do its parts in the packages jobs, timerstore, dlq and
//     txn.
//   - A consumer's credit, PULLs and ready partitions span loops and are guarded by consumer.mu. The loop of its next
//     ready partition serves it and then passes it on, so partitions share credit in rotation and a PULL's OK
//     follows the messages of all loops.
//   - Groups, subscriptions, ownership and State change only while the coordinator has paused all loops. Pause first
//     handles what the loops have queued, so a LEAVE, a CONTROL_ACK or a disconnect never overtakes an earlier ACK.
//
// Methods of Service require a pause unless they say otherwise. Locks are taken in the order Loop.turnLock,
// Service.pauseLock, consumer.mu, either workQueue.mu or pullTimers.mu, and last suspectScheduler.mu.
package delivery

import (
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/txn"
	"github.com/mortarmq/mortarmq/engine/txn/txnrange"
	"github.com/mortarmq/mortarmq/internal/loopwatch"
	"github.com/mortarmq/mortarmq/wal"
)

// Config configures a Service. Every field but MaxDedupIDs, IsClustered, Replica and UsesTestLimits is required.
type Config struct {
	Host      Host
	Topics    *port.RegistryHolder
	Journals  port.Log
	Store     port.Store
	Clock     *Clock
	Logger    *slog.Logger
	JournalOf port.Placement
	// Sleepers has, for each journal, the object with which its loop sleeps and is woken. Loops that are run by calling
	// Step instead of Run may share one.
	Sleepers []port.Sleeper

	// DefaultLease and DefaultMaxAttempts apply to groups without settings of their own.
	DefaultLease       time.Duration
	DefaultMaxAttempts int
	// RevocationGraceTime is extra time for consumers that are losing a partition. Their leases stay valid for the
	// group's handover time plus this duration.
	RevocationGraceTime time.Duration
	PollMaxWait         time.Duration
	// MaxOpenMessages limits the unfinished messages that all cursors track individually. TailCacheBytes limits the
	// memory of recent rounds. Both are divided among the loops; see newLoop.
	MaxOpenMessages int
	TailCacheBytes  int64
	// WaitingFetchBytes limits the memory of the FETCH frames that wait in all loops. 0 means their usual limit.
	WaitingFetchBytes int64
	// MaxDedupIDs limits the message ids of each journal. 0 means jobs.DefaultMaxIDs.
	MaxDedupIDs int
	Seed        uint64
	// IsClustered is set in a cluster, where other nodes have the messages that are missing here.
	IsClustered bool
	// Replica is nil on a standalone broker.
	Replica *Replica
	// UsesTestLimits selects very small limits, so that tests reach them with few messages; see tinyDelayLimits.
	UsesTestLimits bool
}

// State is what the loops need to know about the node.
type State struct {
	Epoch wal.Epoch
	// IsFollower is set while another node leads. The loops then apply committed rounds and serve only reads.
	// IgnoresRounds is set if this node has lost its leadership or can no longer apply the leader's rounds.
	IsFollower, IgnoresRounds bool
	// MetadataQuarantined is set if the metadata cannot be trusted.
	MetadataQuarantined bool
	// FrozenReason says why nothing can be committed for the moment, for example because there is no quorum.
	// FailureReason says why nothing can ever be committed again. Each is empty if it does not apply.
	FrozenReason, FailureReason string
	// Fenced is set while a final backup has fenced the writes. FrozenReason is then set too.
	Fenced bool
}

func (st *State) servesConsumers() bool { return !st.IsFollower && !st.IgnoresRounds }

// Service holds the delivery loops of a broker and the state that they share.
type Service struct {
	// CoordinatorPulse shows the coordinator's progress to the watcher of stalled loops. Pause updates it while the
	// coordinator waits for the loops and handles their inboxes.
	CoordinatorPulse loopwatch.Pulse

	cfg           Config
	journalLayout port.LoopLayout
	loops         []*Loop

	kafkaTxns *txnrange.Service

	// pauseLock is held for reading during a loop's turn and for writing during a pause. It guards the fields below it.
	pauseLock             sync.RWMutex
	paused                bool
	state                 State
	groups                groupTable
	subscriptionsByClient map[uint64][]*Subscription // by client id, then by subscription id - 1
	nativeTxns            *txn.Service
	// hostAwaitsLedgerCommit is set while the coordinator waits for a ledger record to commit.
	hostAwaitsLedgerCommit bool
	// committingResets are the group resets whose new cursor positions are not committed yet. scanningResets are those
	// that are still scanning for delayed messages. activeResetCount counts all resets in progress, including those
	// that are still looking up their new ack floors.
	committingResets       []*groupReset
	scanningResets         []*groupReset
	activeResetCount       int
	rewinds                []Rewind
	nextMultiStepRefusalAt time.Duration // when RefuseJournalCommitWaiters may walk through all groups again

	lastDeliveryIDBlockEnd atomic.Uint64 // loops take blocks of ids from this counter; see deliveryIDIssuer
	stopping               atomic.Bool
	mayHaveLeasesToSave    atomic.Bool // there has been a work queue, or a member that is a gateway
	bulkSendUntil          atomic.Int64
}

// New returns a service without any state. The caller must then run recovery; see recovery.go.
func New(cfg Config) *Service {
	s := &Service{cfg: cfg, groups: make(groupTable), subscriptionsByClient: make(map[uint64][]*Subscription)}
	s.journalLayout = port.LoopLayout{JournalCount: len(cfg.Sleepers), JournalOf: cfg.JournalOf}
	s.nativeTxns = txn.New(txn.Config{
		Topics: cfg.Topics, EnsureTopic: cfg.Host.EnsureTopic, JournalOf: cfg.JournalOf, Logger: cfg.Logger,
		IsClustered: cfg.IsClustered,
	})
	s.kafkaTxns = txnrange.New(cfg.Topics, cfg.JournalOf, cfg.Clock, cfg.Logger)
	for journal := range cfg.Sleepers {
		d := newLoop(s, journal)
		s.loops = append(s.loops, d)
		s.kafkaTxns.AddJournal(&d.tableWriter, kafkaTxnPartitions{d})
	}
	return s
}

// Loops returns the loops, by journal. Any goroutine may call it.
func (s *Service) Loops() []*Loop { return s.loops }

// NativeTransactions returns the broker's transactional messages. Any goroutine may call it.
func (s *Service) NativeTransactions() *txn.Service { return s.nativeTxns }

// HomeLoopOf returns the loop for a client's requests that name no partition. Any goroutine may call it.
func (s *Service) HomeLoopOf(c port.Client) *Loop { return s.loops[s.journalLayout.HomeLoop(c)] }

func (s *Service) loopOf(topic, partition uint16) *Loop {
	return s.loops[s.cfg.JournalOf(topic, partition)]
}

// Pause stops the loops. It waits for their current turns to end, and then handles the events in their inboxes. It does
// not wait for a disk. Only the coordinator calls it, and may call it again before Resume.
func (s *Service) Pause() {
	if !s.paused {
		s.CoordinatorPulse.WaitFor(s.pauseLock.Lock)
		s.paused = true
	}
	for _, d := range s.loops {
		s.CoordinatorPulse.Beat()
		d.drainInbox()
	}
}

// noteProgress shows the watcher of stalled loops that the coordinator has done one step of a long task, such as a walk
// through all cursors. It does nothing outside a pause.
func (s *Service) noteProgress() {
	if s.paused {
		s.CoordinatorPulse.Beat()
	}
}

// noteProgressOf records one step of a loop's long task for whoever runs it: the coordinator during a pause, or else
// the loop itself.
func (s *Service) noteProgressOf(d *Loop) {
	if s.paused {
		s.CoordinatorPulse.Beat()
		return
	}
	d.pulse.Beat()
}

// Paused reports whether the loops are paused. Only the coordinator may call it, with or without a pause.
func (s *Service) Paused() bool { return s.paused }

// RunPauseRequests does the work for which loops have requested a pause with Host.RequestPause.
func (s *Service) RunPauseRequests() {
	s.finishResets()
	for _, d := range s.loops {
		if d.pauseRequester.requested {
			d.pauseRequester.requested = false
			d.deadLetterWriter.Tick(d.leaseNow)
			d.nativeTxnManager.AdvanceDeadLettering(d.leaseNow)
		}
	}
}

// Resume ends a pause. The parameter awaited is true if the coordinator is waiting for a ledger record to commit. The
// loops then call Host.RequestPause after each committed ledger record, until the next Resume.
func (s *Service) Resume(awaited bool) {
	s.paused, s.hostAwaitsLedgerCommit = false, awaited || len(s.committingResets) > 0
	s.pauseLock.Unlock()
	for _, d := range s.loops {
		d.inbox.Push(event{kind: evWake})
	}
}

// pauseRequester lets a loop's components ask the coordinator to pause all loops. It implements txn.PauseRequester.
type pauseRequester struct {
	paused       *bool
	requestPause func() // Host.RequestPause
	requested    bool   // a pause was requested, and Service.RunPauseRequests has not run since
}

// IsPausedElseRequest reports whether all loops are paused, so that the caller may touch the metadata and other loops'
// state. If they are not, it requests a pause in which the caller can try again.
func (p *pauseRequester) IsPausedElseRequest() bool {
	if !*p.paused && !p.requested {
		p.requested = true
		p.requestPause()
	}
	return *p.paused
}

func (p *pauseRequester) Requested() bool { return p.requested }

// SetState replaces the node's state as the loops see it, and stops or restarts the lease clock to match.
func (s *Service) SetState(st State) {
	s.state = st
	for _, d := range s.loops {
		d.configureFetcher()
	}
	s.cfg.Clock.setFrozen(st.FrozenReason != "", len(s.subscriptionsByClient) > 0)
}

// BeginShutdown tells the service that the broker is shutting down and is about to close its connections. Messages in
// flight on those connections then do not count as failed attempts. Any goroutine may call it.
func (s *Service) BeginShutdown() { s.stopping.Store(true) }

const (
	// A turn that sends at least bulkSendMinBytes makes SendingInBulk report true for bulkSendDuration.
	bulkSendMinBytes = 64 << 10
	bulkSendDuration = 10 * time.Millisecond
)

// SendingInBulk reports whether a loop has just sent a large amount of data to consumers. Any goroutine may call it.
func (s *Service) SendingInBulk() bool {
	return s.cfg.Clock.Monotonic() < time.Duration(s.bulkSendUntil.Load())
}
