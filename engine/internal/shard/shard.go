package shard

import (
	"fmt"
	"log/slog"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/fairqueue"
	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/internal/producer"
	"github.com/mortarmq/mortarmq/engine/internal/runloop"
	"github.com/mortarmq/mortarmq/engine/mpsc"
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
	msgWrite                              // a ledger record and messages for one round
	msgTrim                               // the store made everything up to round durable
	msgReleaseRunFiles                    // no run file up to round is needed
	msgDedupSnapshot                      // the store begins a sweep up to round and needs the producer windows
	msgRunFunc                            // run fn
	msgQuarantine                         // the files of a partition turned out to be damaged
	msgPeer                               // a frame from another node
	msgClose                              // finish what is queued and stop
)

type message struct {
	kind      messageKind
	topic     uint16
	partition uint16 // for msgQuarantine, as is topic
	batch     *pubBatch
	proposal  *proposal
	write     *port.Write
	round     wal.RoundNumber
	frame     *peerFrame
	fn        func()
}

// partition is a shard's state of one partition.
type partition struct {
	stream wal.StreamID
	// lastAppendedSeq is the highest sequence appended, lastCommittedSeq the highest that is durable and visible.
	lastAppendedSeq, lastCommittedSeq wal.Sequence
	// lastTimestampMs is the timestamp of the last record; timestamps never decrease.
	lastTimestampMs uint64
	dueTimes        dueTimeAssigner
	// cachedProducerWindow caches the last producer window used, because the next publish is usually from the same
	// producer.
	cachedProducerWindow *producer.Window
	// quarantineText is the error text for publishes if the partition is quarantined: its sequences cannot be continued
	// without knowing where they end.
	quarantineText string
	// endUnknown is set if damage hides where the partition ends, so last and committed may be too low.
	endUnknown       bool
	openTxnProducers txnProducerEpochs
}

// damagedLeaderText refuses publishes to a damaged partition until another node leads, or this one decides to keep
// leading.
const damagedLeaderText = "the partition's files are damaged on this node and another node is taking over: retry"

var fencedRefusal = port.Refused(protocol.CodeReadOnlyDegraded, port.FencedText)

const quarantinedText = "this partition's files are damaged and quarantined: " +
	"see the report beside them in the broker's data directory"

func errorOf(r *port.Refusal) error { return fmt.Errorf("%w: %s", r.Code, r.Text) }

// Shard appends to one journal and responds when its rounds are committed.
type Shard struct {
	id    int
	cfg   *Config
	coord Coordinator
	log   *slog.Logger
	inbox *mpsc.Queue[message]
	store *storeLoop
	done  chan struct{}
	// started is set once the shard has opened its device.
	started bool
	// dir holds the shard's files. journalFileBytes is the size of one journal file, and runFileBytes that of a run
	// file, which holds records that are written only once.
	dir                            string
	journalFileBytes, runFileBytes int64

	// Read by other goroutines.
	queueUsage   *queueUsage
	journalBytes atomic.Int64 // bytes of the journal in use
	// deviceJournalBytes is the sum of journalBytes over all shards on the same device.
	deviceJournalBytes *atomic.Int64
	// flushingSince is when the oldest round in flight was submitted, or 0. A cluster uses sharedProgress.writingSince.
	flushingSince atomic.Int64
	failure       atomic.Pointer[port.Refusal] // why nothing more is acknowledged
	stats         shardStats
	device        runloop.DeviceRef
	pulse         loopwatch.Pulse

	// turnMu guards the remaining fields. Whoever runs the shard's turns holds it: the shard's goroutine, or a thread
	// that runs them inline.
	turnMu sync.Mutex
	inline inlineDisk

	// repl is nil on a standalone broker.
	repl *replication

	disk               runloop.Device
	journal            *wal.Journal
	dedup              *producer.Dedup
	topicRecycler      topicIDRecycler
	partitionsByTopic  [][]*partition // by topic id, by partition
	deletedTopics      topicSet       // deleted topics, whose publishes and records may still arrive
	topicsWithoutFiles topicSet       // deletedTopics, plus those whose deletion is no longer known to be committed
	ledgerSeq          wal.Sequence   // last appended of the ledger stream
	metaSeq            wal.Sequence   // last appended of the metadata stream
	epoch              wal.Epoch
	// closing is set when the shard must finish what is queued and stop, and ended when it has.
	closing, ended bool
	// lastHandedOverRound is the newest round that the coordinator and the store were given.
	lastHandedOverRound wal.RoundNumber
	// lastTimedWriteAt is when the last write that recordWriteTime saw was submitted.
	lastTimedWriteAt time.Duration
	// lastUnwrittenRound is the newest round that recovery could not write to segments because the disk was full, or 0.
	lastUnwrittenRound wal.RoundNumber
	// bytesSinceSweep were committed since the last sweep request.
	bytesSinceSweep int64
	// bytesSinceWake were handed to the coordinator and the store without waking them. wakeCoordAndStoreAt is when they
	// must be woken, or 0.
	bytesSinceWake      int
	wakeCoordAndStoreAt time.Duration

	publishBacklog   publishBacklog
	proposals        container.Deque[*proposal] // backlog; served before publishes
	journalFullSince time.Duration              // since when the first proposal has found the journal full, or 0
	writeBacklog     writeQueue                 // backlog
	spareMessages    []message

	gatheringRound         pendingRound                  // the round being filled
	inFlightRounds         container.Deque[pendingRound] // sealed rounds that are not yet handed over
	hasAckedUnflushedRound atomic.Bool                   // a round in inFlightRounds is acknowledged but not flushed here
	gatheringHold          roundHold                     // of the gathering round
	heldTxnAppends         heldTxnAppends                // of committed rounds
	nap                    runloop.Nap                   // of a stepped engine
	timer                  publishTimer

	freeResponseLists  [][]pendingResponse // emptied slices for reuse
	pendingOKResponses okResponseBatch     // OKs not yet passed to their client
	clientsToFlush     []port.Client       // clients with responses to flush
	scratchFrame       []byte
	scratchRecord      wal.Record
	nowMs              uint64
}

// New returns the shard of journal id. Open comes next.
func New(id int, cfg *Config) *Shard {
	s := &Shard{
		id: id, cfg: cfg, coord: cfg.Coordinator, log: cfg.Log.With("shard", id),
		done: make(chan struct{}), deviceJournalBytes: new(atomic.Int64), dedup: producer.NewDedup(producer.MaxBytes),
		gatheringHold: newRoundHold(), timer: newPublishTimer(cfg.Now, cfg.Latency.Shard(id)),
		queueUsage: new(queueUsage),
	}
	s.publishBacklog = publishBacklog{fairqueue.New[*topicSpan](cfg.RoundBytes), s}
	s.topicRecycler.s, s.store = s, newStoreLoop(s)
	s.deletedTopics.add(wal.ControlStream().Topic) // it has no partitions
	s.inbox = mpsc.New[message](s.device.Wake)
	return s
}

// post queues f to run in the shard's next turn.
func (s *Shard) post(f func()) { s.inbox.Push(message{kind: msgRunFunc, fn: f}) }

// partitionOf returns the state of a partition, created on first use.
func (s *Shard) partitionOf(topic, index uint16) *partition {
	for int(topic) >= len(s.partitionsByTopic) {
		s.partitionsByTopic = append(s.partitionsByTopic, nil)
	}
	parts := s.partitionsByTopic[topic]
	for int(index) >= len(parts) {
		parts = append(parts, nil)
	}
	s.partitionsByTopic[topic] = parts
	p := parts[index]
	if p == nil {
		p = &partition{stream: wal.StreamID{Kind: wal.Messages, Topic: topic, Partition: index}}
		parts[index] = p
	}
	return p
}

// run is the shard's goroutine. It sends the result of its start on ready.
func (s *Shard) run(ready chan<- error) {
	runloop.Dedicate("shard")
	defer close(s.done)
	s.turnMu.Lock()
	defer s.turnMu.Unlock()
	if s.cfg.Pin {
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
	s.inline.executor, _ = d.(executor)
	s.device.Set(d)
	s.journal.SetDisk(d)
	s.journal.SetClock(s.cfg.Now)
	s.journal.OnFlushed(s.onRoundFlushed)
	return nil
}

// closeUnstarted closes the journal, if there is one, of a shard that never started. Any goroutine may call it.
func (s *Shard) closeUnstarted() {
	if s.journal == nil {
		return
	}
	runtime.LockOSThread() // for the ring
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
	if err := s.journal.Close(runloop.Waiter{Device: d}); err != nil && s.failure.Load() == nil {
		s.log.Error("failed to close the journal", logevent.IOCloseFailed.Attr(), "err", err)
	}
	s.device.Clear()
	if err := d.Close(); err != nil {
		s.log.Error("failed to close the shard's I/O ring", logevent.IOCloseFailed.Attr(), "err", err)
	}
}

// refuseLateMessages refuses what arrived after the shard's last turn. Connections may outlive the engine.
func (s *Shard) refuseLateMessages() {
	s.inbox.Close()
	f := s.failure.Load()
	if f == nil && s.repl != nil {
		f = s.repl.clusterPublishRefusal()
	}
	if f == nil {
		f = port.Refused(protocol.CodeReadOnlyDegraded, port.ShuttingDownText)
	}
	for _, m := range s.inbox.Drain(nil) {
		switch {
		case m.kind == msgPublish:
			s.refuseBatch(m.batch, f.Code, f.Text)
		case m.kind == msgPeer && m.frame.payload != nil:
			m.frame.payload.Release()
		}
	}
}

func (s *Shard) loop() {
	for {
		progress, next := s.turn()
		if s.ended {
			return
		}
		if progress || !s.inbox.Sleep() {
			continue
		}
		err := s.wait(next)
		if err != nil {
			s.fail(fmt.Errorf("waiting for the disk: %w", err))
			time.Sleep(10 * time.Millisecond) // the error may persist
		}
		s.inbox.Awake()
		s.flushClients()
	}
}

// turn does everything that can be done without blocking. It reports whether something completed, so that there may be
// more to do at once, and otherwise when there will be, apart from the hold's deadline. The last turn sets ended.
func (s *Shard) turn() (progress bool, next time.Duration) {
	s.drainInbox()
	s.topicRecycler.step()
	s.fillRound()
	s.submitRounds()
	s.flushClients() // for publishes that do not wait for the disk: Poll may do the write
	now := s.cfg.Now()
	s.updateSpaceLimits(now)
	next = s.journal.Step(now)
	if s.wakeCoordAndStoreAt != 0 {
		if now >= s.wakeCoordAndStoreAt {
			s.wakeCoordAndStore()
		} else {
			next = min(next, s.wakeCoordAndStoreAt)
		}
	}
	progress = s.disk.Poll() > 0
	if err := s.journal.Err(); err != nil && s.failure.Load() == nil {
		s.fail(err) // a write failed that no round waits for
	}
	if s.repl != nil {
		next = min(next, s.repl.sendAfterDiskPoll(now))
	}
	s.flushClients()
	if !progress && s.closing && s.idle() {
		s.wakeCoordAndStore()
		if s.repl == nil && s.journal.Err() == nil {
			// Nothing is in flight, so the snapshot also covers the START rounds, which the journal writes by itself. A
			// round whose write failed may still be on the disk but is not in the windows, so the next start must
			// replay it.
			s.lastHandedOverRound = s.journal.NextRound() - 1
		}
		s.saveDedupSnapshot(s.lastHandedOverRound)
		s.ended = true
	}
	return progress, next
}

// sleepTimeout returns how long the shard may sleep.
func (s *Shard) sleepTimeout(next time.Duration) time.Duration {
	d := s.cfg.Until(next)
	if s.mustPoll() && (d < 0 || d > pollInterval) {
		d = pollInterval
	}
	return d
}

// pollInterval is how often a shard checks whether waiting work can proceed; see mustPoll.
const pollInterval = 2 * time.Millisecond

// mustPoll reports whether something waits for a condition that causes no wake-up, such as disk space or writeback.
func (s *Shard) mustPoll() bool {
	return s.closing || s.topicRecycler.phase != announceIdle || !s.publishBacklog.Empty() || s.proposals.Len() > 0 ||
		s.writeBacklog.Len() > 0 || (s.repl != nil && s.repl.awaitsJournal())
}

func (s *Shard) idle() bool {
	records, _ := s.journal.Gathered()
	return s.publishBacklog.Empty() && s.proposals.Len() == 0 && s.writeBacklog.Len() == 0 && records == 0 &&
		s.journal.InFlight() == 0
}

// drainInbox moves the inbox into the backlogs.
func (s *Shard) drainInbox() {
	if s.repl != nil {
		s.repl.applyHeldFollowerAcks()
	}
	s.pulse.Beat()
	if records, _ := s.journal.Gathered(); records == 0 {
		s.publishBacklog.BeginRound()
	}
	items := s.inbox.Drain(s.spareMessages)
	for i := range items {
		m := &items[i]
		switch m.kind {
		case msgPublish:
			s.publishBacklog.addBatch(m.batch)
		case msgPropose:
			s.proposals.Push(m.proposal)
		case msgWrite:
			s.writeBacklog.Push(m.write)
		case msgTrim:
			s.journal.Trim(m.round)
		case msgReleaseRunFiles:
			s.journal.ReleaseRunFiles(m.round)
		case msgDedupSnapshot:
			s.saveDedupSnapshot(m.round)
		case msgRunFunc:
			s.gatheringHold.release() // a backup or a change of role may wait for the round
			m.fn()
			s.pulse.Beat()
		case msgQuarantine:
			if !s.deletedTopics.has(m.topic) {
				s.partitionOf(m.topic, m.partition).quarantineText = quarantinedText
			}
		case msgPeer:
			s.repl.handleFrame(m.frame)
		case msgClose:
			s.closing = true
		}
	}
	s.spareMessages = items
}

// dropTopicState drops the state of deleted topics and refuses their publishes from now on. Their records in flight are
// committed, and removed with the files.
func (s *Shard) dropTopicState(topics ...uint16) {
	for _, topic := range topics {
		s.deletedTopics.add(topic)
		s.topicsWithoutFiles.add(topic)
		if int(topic) < len(s.partitionsByTopic) {
			s.partitionsByTopic[topic] = nil
		}
	}
	if s.repl != nil {
		s.repl.onTopicDropped()
	}
	s.dedup.DropTopics(s.deletedTopics.has)
	s.cfg.Dropped(s.id, s.deletedTopics.has)
}

// rollBackDedup removes uncommitted messages from the producer windows, because other messages may get their sequences.
func (s *Shard) rollBackDedup() {
	windows := s.newDedup()
	if err := windows.Restore(s.dedup.Snapshot(s.committedSequence)); err != nil {
		s.fail(err)
		return
	}
	s.dedup = windows
}

func (s *Shard) newDedup() *producer.Dedup {
	d := producer.NewDedup(producer.MaxBytes)
	d.Committed = s.committedSequence
	return d
}

// committedSequence returns a partition's commit point.
func (s *Shard) committedSequence(id wal.StreamID) wal.Sequence {
	return s.partitionOf(id.Topic, id.Partition).lastCommittedSeq
}

// saveDedupSnapshot gives the store the producer windows as of the last committed round. That is at least round,
// because a sweep covers only committed rounds.
func (s *Shard) saveDedupSnapshot(round wal.RoundNumber) {
	s.store.saveSnapshot(wal.SnapshotDedup, uint64(round), s.topicRecycler.savedTopicIDs.Wrap(s.dedup.Snapshot(s.committedSequence)))
}

func partitionStream(topic, partition uint16) wal.StreamID {
	return wal.StreamID{Kind: wal.Messages, Topic: topic, Partition: partition}
}
