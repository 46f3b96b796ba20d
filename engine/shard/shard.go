package shard

import (
	"fmt"
	"log/slog"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/mpsc"
	"github.com/mortarmq/mortarmq/engine/internal/runloop"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/shard/fairqueue"
	"github.com/mortarmq/mortarmq/engine/shard/producer"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/loopwatch"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal"
)

type messageKind uint8

const (
	msgPublish         messageKind = iota // batch of publishes from an event loop
	msgPropose                            // one record for the ledger, the metadata log or a system topic
	msgAtomicWrite                        // a ledger record and messages that must share one round
	msgTrimJournal                        // the segments are durable up to round, so the journal can be trimmed
	msgReleaseRunFiles                    // the store is done with the run files (see bytesPerRunFile) up to round
	msgDedupSnapshot                      // the store begins a sweep up to round and needs the producer windows
	msgRunFunc                            // call fn on the shard's loop
	msgQuarantine                         // the files of a partition turned out to be damaged
	msgPeerFrame                          // a frame from another node
	msgClose                              // finish what is queued and stop
)

// inboxMessage is an entry in a shard's inbox. Its kind determines which other fields are set.
type inboxMessage struct {
	kind      messageKind
	topic     uint16
	partition uint16 // topic and partition name the damaged partition of a msgQuarantine
	batch     *pubBatch
	proposal  *proposal
	write     *port.Write
	round     wal.RoundNumber
	frame     *peerFrame
	fn        func()
}

// damagedLeaderText is the error text for publishes to a damaged partition. It is used until another node takes over,
// or until this node decides to keep leading.
const damagedLeaderText = "the partition's files are damaged on this node and another node is taking over: retry"

const quarantinedText = "this partition's files are damaged and quarantined: " +
	"see the report beside them in the broker's data directory"

func refusalToError(r *port.Refusal) error { return fmt.Errorf("%w: %s", r.Code, r.Text) }

// Shard appends to one journal and responds when its rounds are committed.
type Shard struct {
	id        int
	cfg       *Config
	coord     Coordinator
	log       *slog.Logger
	inbox     *mpsc.Queue[inboxMessage]
	storeLoop *storeLoop
	done      chan struct{}
	// started is set once the shard has opened its device.
	started bool
	// dir holds the shard's files.
	dir string

	// Other goroutines use the fields of this group.
	queueUsage     *queueUsage
	proposalIntake proposalIntake
	space          diskSpace
	failure        atomic.Pointer[port.Refusal] // nil until the shard fails; then the refusal for all writes
	stats          shardStats
	deviceRef      runloop.DeviceRef
	journalLag     journalLag
	pulse          loopwatch.Pulse // counts the loop's progress, to detect a stall

	// turnMu guards the remaining fields. Whoever runs the shard's turns holds it: the shard's goroutine, or a thread
	// that runs them inline.
	turnMu      sync.Mutex
	inline      inlineTurns
	flushPolicy flushPolicy

	// repl is the shard's replication state. It is nil on a standalone broker.
	repl *replication

	disk            runloop.Device
	journal         *wal.Journal
	dedup           *producer.Dedup
	topicIDRecycler topicIDRecycler
	partitions      partitionTable
	ledgerSeq       wal.Sequence // sequence of the last ledger record appended
	metaSeq         wal.Sequence // sequence of the last metadata record appended
	epoch           wal.Epoch
	// closing is set when the shard must finish what is queued and stop. loopEnded is set once it has done so.
	closing, loopEnded bool
	// lastStoredRound is the newest round that the store was given.
	lastStoredRound wal.RoundNumber
	// lastTimedWriteAt is when the last write that recordWriteTime saw was submitted.
	lastTimedWriteAt time.Duration
	// lastUnwrittenRecoveredRound is the newest round that recovery could not write to segments because the disk was
	// full, or 0.
	lastUnwrittenRecoveredRound wal.RoundNumber
	// bytesSinceSweep counts the bytes that were committed since sendToStore last requested a sweep.
	bytesSinceSweep int64
	waker           waker

	publishBacklog     publishBacklog
	proposalBacklog    proposalBacklog
	atomicWriteBacklog atomicWriteQueue // atomic writes that wait to be appended
	spareInboxSlice    []inboxMessage   // the slice of the last inbox drain, kept for reuse

	gatheringRound pendingRound                  // the round being filled
	inFlightRounds container.Deque[pendingRound] // sealed rounds that the store does not have yet
	commitWaiters  commitWaiters
	simulatedSleep runloop.SimulatedSleep // the sleep between turns when a simulation steps the loop
	publishTimer   publishTimer
	responder      responder

	scratchRecord wal.Record
	partAppender  partAppender
	nowMs         uint64 // wall-clock time at which fillRound last began to append
}

// New returns the shard for the journal with the given id. The caller must call Open next.
func New(id int, cfg *Config) *Shard {
	s := &Shard{
		id: id, cfg: cfg, coord: cfg.Coordinator, log: cfg.Log.With("shard", id),
		done:         make(chan struct{}),
		dedup:        producer.NewDedup(producer.MaxDedupBytes),
		publishTimer: newPublishTimer(cfg.Now, cfg.Latency.Shard(id)),
		queueUsage:   newQueueUsage(id, cfg.Memory, cfg.TopicName),
	}
	s.publishTimer.stats.OldestWrite.Reset(cfg.Now)
	s.inbox = mpsc.New[inboxMessage](s.deviceRef.Wake)
	s.topicIDRecycler.shard, s.storeLoop = s, newStoreLoop(s)
	s.proposalIntake = proposalIntake{inbox: s.inbox, failure: &s.failure}
	s.space = diskSpace{cfg: cfg, store: s.storeLoop, volume: newVolume("", id)}
	s.flushPolicy = flushPolicy{shard: id, slowDisk: &cfg.slowDiskDetector, contention: &cfg.contention}
	s.inline = inlineTurns{cfg: cfg, turnMu: &s.turnMu, inbox: s.inbox, policy: &s.flushPolicy}
	s.waker = waker{shard: id, now: cfg.Now, coord: s.coord, storeInbox: s.storeLoop.inbox, inline: &s.inline}
	s.responder = responder{timer: &s.publishTimer, refusedCount: &s.stats.RefusedPublishCount}
	s.publishBacklog = publishBacklog{fairqueue.New[*topicRequestSpan](cfg.FullRoundBytes), s}
	s.proposalBacklog.shard, s.atomicWriteBacklog.shard = s, s
	s.partitions.memory = partitionMemory{cfg.PartitionAccount, cfg.TopicName}
	s.partitions.incarnations = &s.topicIDRecycler.savedIncarnationState.Incarnations
	s.partitions.deletedTopics.add(wal.ControlStream().Topic) // it has no partitions
	return s
}

// post queues f to run in the shard's next turn.
func (s *Shard) post(f func()) { s.inbox.Push(inboxMessage{kind: msgRunFunc, fn: f}) }

// run is the shard's goroutine. It sends the result of its start on ready.
func (s *Shard) run(ready chan<- error) {
	runloop.DedicateThread("shard")
	defer close(s.done)
	s.turnMu.Lock()
	defer s.turnMu.Unlock()
	if s.cfg.PinThreads {
		if err := ring.PinThread(s.id); err != nil {
			ready <- fmt.Errorf("shard %d: %w; turn pin_shards off", s.id, err)
			return
		}
	}
	err := s.openDevice()
	ready <- err
	if err != nil {
		return
	}
	s.loop()
	s.closeJournalAndDevice()
}

// openDevice opens the shard's device. From then until closeJournalAndDevice, the shard belongs to the calling
// goroutine.
func (s *Shard) openDevice() error {
	d, err := s.cfg.OpenDevice()
	if err != nil {
		return fmt.Errorf("shard %d: %w", s.id, err)
	}
	s.disk = d
	// Recovery is over, so s.journal and s.repl no longer change.
	s.inline.attach(s.journal, d)
	s.flushPolicy.view = flushView{
		now: s.cfg.Now, delivery: s.coord, journal: s.journal, repl: s.repl, round: &s.gatheringRound,
		hasCommitInterval: s.cfg.HasCommitInterval,
	}
	s.space.journal, s.space.repl = s.journal, s.repl
	s.deviceRef.Set(d)
	s.journal.SetDisk(d)
	s.journal.SetClock(s.cfg.Now)
	s.journal.ReportWritesTo(&s.publishTimer.stats.OldestWrite)
	s.journal.OnFlushed(s.onRoundFlushed)
	return nil
}

// closeUnstartedJournal closes the journal, if there is one, of a shard that never started. Any goroutine may call it.
func (s *Shard) closeUnstartedJournal() {
	if s.journal == nil {
		return
	}
	runtime.LockOSThread() // an I/O ring must be used from a single thread
	defer runtime.UnlockOSThread()
	if err := s.openDevice(); err != nil {
		s.log.Error("failed to close the journal", logevent.IOCloseFailed.Attr(), "err", err)
		return
	}
	s.closeJournalAndDevice()
}

// closeJournalAndDevice closes the journal and the device.
func (s *Shard) closeJournalAndDevice() {
	d := s.disk
	if s.repl != nil {
		s.repl.releaseRounds()
	}
	if err := s.journal.Close(runloop.DeviceWaiter{Device: d}); err != nil && s.failure.Load() == nil {
		s.log.Error("failed to close the journal", logevent.IOCloseFailed.Attr(), "err", err)
	}
	s.deviceRef.Clear()
	if err := d.Close(); err != nil {
		s.log.Error("failed to close the shard's I/O ring", logevent.IOCloseFailed.Attr(), "err", err)
	}
}

// refuseLeftoverInbox closes the inbox, and refuses the publishes that arrived after the shard's last turn. They need a
// response because their connections may outlive the engine.
func (s *Shard) refuseLeftoverInbox() {
	s.inbox.Close()
	f := s.failure.Load()
	if f == nil && s.repl != nil {
		f = s.repl.role.publishRefusal()
	}
	if f == nil {
		f = port.NewRefusal(protocol.CodeReadOnlyDegraded, port.ShuttingDownText)
	}
	for _, m := range s.inbox.Drain(nil) {
		switch {
		case m.kind == msgPublish:
			s.refuseBatch(m.batch, f.Code, f.Text)
		case m.kind == msgPeerFrame && m.frame.payload != nil:
			m.frame.payload.Release()
		}
	}
}

func (s *Shard) loop() {
	for {
		progress, next := s.runTurn()
		if s.loopEnded {
			return
		}
		if progress || !s.inbox.Sleep() {
			continue
		}
		err := s.waitForWork(next)
		if err != nil {
			s.fail(fmt.Errorf("waiting for the disk: %w", err))
			time.Sleep(10 * time.Millisecond) // the error may persist
		}
		s.inbox.Awake()
		s.responder.flush()
	}
}

// runTurn does everything that can be done without blocking. progress is true if a disk operation completed; the caller
// should then run another turn at once. Otherwise next is when the next turn is due. The last turn sets loopEnded.
func (s *Shard) runTurn() (progress bool, next time.Duration) {
	s.drainInbox()
	s.topicIDRecycler.advanceAnnouncement()
	s.fillRound()
	s.submitRounds()
	s.responder.flush() // send the OKs that need no flush now, because Poll may block in the write
	now := s.cfg.Now()
	s.space.updateLimits(now)
	next = s.journal.Step(now)
	next = min(next, s.waker.wakeIfDue(now))
	progress = s.disk.Poll() > 0
	if err := s.journal.Err(); err != nil && s.failure.Load() == nil {
		s.fail(err) // a write that belongs to no round has failed
	}
	if s.repl != nil {
		next = min(next, s.repl.sendAfterDiskPoll(now))
	}
	s.responder.flush()
	if !progress && s.closing && s.hasNoPendingWork() {
		s.waker.wake()
		if s.repl == nil && s.journal.Err() == nil {
			// Nothing is in flight, so the deduplication snapshot is valid up to the journal's last round. That
			// includes the START rounds, which the journal writes by itself. After a journal error this step is
			// skipped: the failed round may be on the disk without being in the snapshot, so the next start must replay
			// it.
			s.lastStoredRound = s.journal.NextRound() - 1
		}
		s.saveDedupSnapshot(s.lastStoredRound)
		s.loopEnded = true
	}
	return progress, next
}

// waitForWork sleeps until a disk operation completes, the shard is woken, or the deadline in the parameter next
// arrives. If possible, other threads may run the shard's turns inline meanwhile.
func (s *Shard) waitForWork(next time.Duration) error {
	timeout := s.sleepTimeout(next)
	if timeout != 0 && !s.mustPoll() && s.inline.allowedDuringSleep() {
		return s.inline.sleep(next)
	}
	_, err := s.disk.Wait(timeout)
	return err
}

// sleepTimeout returns how long the shard may sleep.
func (s *Shard) sleepTimeout(next time.Duration) time.Duration {
	d := s.cfg.TimeoutUntil(next)
	if s.mustPoll() && (d < 0 || d > blockedWorkPollInterval) {
		d = blockedWorkPollInterval
	}
	return d
}

// blockedWorkPollInterval is how often a shard checks whether waiting work can proceed; see mustPoll.
const blockedWorkPollInterval = 2 * time.Millisecond

// mustPoll reports whether something waits for a condition that causes no wake-up, such as disk space or writeback.
func (s *Shard) mustPoll() bool {
	return s.closing || s.topicIDRecycler.phase != announceIdle || s.hasBacklog() ||
		(s.repl != nil && s.repl.role.awaitsJournal())
}

func (s *Shard) hasBacklog() bool {
	return !s.publishBacklog.Empty() || s.proposalBacklog.Len() > 0 || s.atomicWriteBacklog.Len() > 0
}

func (s *Shard) hasNoPendingWork() bool {
	records, _ := s.journal.Gathered()
	return !s.hasBacklog() && records == 0 && s.journal.InFlight() == 0
}

// drainInbox moves the inbox into the backlogs.
func (s *Shard) drainInbox() {
	s.pulse.Beat()
	records, _ := s.journal.Gathered()
	if records == 0 {
		s.publishBacklog.BeginRound()
	}
	roundComing := records > 0 || !s.publishBacklog.Empty() || s.atomicWriteBacklog.Len() > 0 || s.closing
	items, joined := s.proposalIntake.held.drainWith(s.inbox, s.spareInboxSlice, roundComing)
	if joined {
		s.onHeldRecordsJoined()
	}
	for i := range items {
		m := &items[i]
		switch m.kind {
		case msgPublish:
			s.publishBacklog.addBatch(m.batch)
		case msgPropose:
			s.proposalBacklog.Push(m.proposal)
		case msgAtomicWrite:
			s.atomicWriteBacklog.Push(m.write)
		case msgTrimJournal:
			s.journal.Trim(m.round)
		case msgReleaseRunFiles:
			s.journal.ReleaseRunFiles(m.round)
		case msgDedupSnapshot:
			s.saveDedupSnapshot(m.round)
		case msgRunFunc:
			m.fn()
			s.pulse.Beat()
		case msgQuarantine:
			if !s.partitions.deletedTopics.has(m.topic) {
				s.partitions.ensure(m.topic, m.partition).quarantineErrorText = quarantinedText
			}
		case msgPeerFrame:
			s.repl.role.handleFrame(m.frame)
		case msgClose:
			s.closing = true
		}
	}
	s.spareInboxSlice = items
}

// dropTopicState drops the state of deleted topics and refuses their publishes from now on. Records of those topics
// that are already in flight still commit, and are removed together with the topics' files.
func (s *Shard) dropTopicState(topics ...uint16) {
	for _, topic := range topics {
		s.partitions.drop(topic)
		s.publishTimer.stats.Topics.Forget(topic)
	}
	if s.repl != nil {
		s.repl.onTopicDropped()
	}
	s.dedup.DropTopics(s.partitions.deletedTopics.has)
	s.cfg.OnTopicsDropped(s.id, s.partitions.deletedTopics.has)
}

// rollBackDedup removes uncommitted messages from the deduplication state, because other messages may get their
// sequences.
func (s *Shard) rollBackDedup() {
	windows := s.newDedup()
	if err := windows.LoadSnapshot(s.dedup.Snapshot(s.partitions.committedSequence)); err != nil {
		s.fail(err)
		return
	}
	s.dedup = windows
}

func (s *Shard) newDedup() *producer.Dedup {
	d := producer.NewDedup(producer.MaxDedupBytes)
	d.LastCommittedSeq = s.partitions.committedSequence
	return d
}

// saveDedupSnapshot has the store save the committed part of the deduplication state. The snapshot is labelled as valid
// up to the given round, which must be committed. It may reflect later committed rounds too.
func (s *Shard) saveDedupSnapshot(round wal.RoundNumber) {
	if s.topicIDRecycler.tableUnknown {
		return
	}
	s.storeLoop.saveSnapshot(wal.SnapshotDedup, uint64(round),
		s.topicIDRecycler.savedIncarnationState.Wrap(s.dedup.Snapshot(s.partitions.committedSequence)))
}
