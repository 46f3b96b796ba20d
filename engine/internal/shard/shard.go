package shard

import (
	"fmt"
	"log/slog"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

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
	msgPublish     messageKind = iota // batch of publishes from an event loop
	msgPropose                        // one record for the ledger, the metadata log or a system topic
	msgWrite                          // a ledger record and messages for one round
	msgTrim                           // the store made everything up to round durable
	msgReleaseRuns                    // no run file up to round is needed
	msgSnapshot                       // the store begins a sweep up to round and needs the producer windows
	msgDo                             // run do
	msgQuarantine                     // the files of a partition turned out to be damaged
	msgPeer                           // a frame from another node
	msgClose                          // finish what is queued and stop
)

type message struct {
	kind     messageKind
	topic    uint16
	index    uint16 // of the partition
	batch    *pubBatch
	proposal *proposal
	write    *port.Write
	round    wal.RoundNumber
	frame    *peerFrame
	do       func()
}

// partition is a shard's state of one partition.
type partition struct {
	stream wal.StreamID
	// last is the highest sequence appended, committed the highest that is durable and visible.
	last, committed wal.Sequence
	// lastMs is the timestamp of the last record; timestamps never decrease.
	lastMs uint64
	due    dueTimes
	// window caches the last producer window used, because the next publish is usually from the same producer.
	window *producer.Window
	// refusal is the error text for publishes if the partition is quarantined: its sequences cannot be continued
	// without knowing where they end.
	refusal string
	// endLost: the end is unknown, so last and committed may be too low.
	endLost bool
	gates   gates
}

// damagedLeaderText refuses publishes to a damaged partition until another node leads, or this one turns out to be
// needed.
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
	// started: the shard has opened its device.
	started bool
	// dir holds the shard's files. fileBytes is the size of one journal file, runFileBytes that of a run file.
	dir                     string
	fileBytes, runFileBytes int64

	// Read by other goroutines.
	queued atomic.Int64 // bytes of publishes that wait in the inbox and the backlog
	used   atomic.Int64 // bytes of the journal in use
	// journaled is the sum of used over all journals on the same device.
	journaled *atomic.Int64
	// flushing is when the oldest round in flight was submitted, or 0. A cluster uses progress.stalled instead.
	flushing atomic.Int64
	failure  atomic.Pointer[port.Refusal] // why nothing more is acknowledged
	stats    shardStats
	device   runloop.DeviceRef
	pulse    loopwatch.Pulse

	// driving guards the remaining fields. Whoever runs the shard's turns holds it: the shard's goroutine, or a thread
	// that runs them inline.
	driving sync.Mutex
	inline  inlineDisk

	// repl is nil on a standalone broker.
	repl *replication

	disk      runloop.Device
	journal   *wal.Journal
	dedup     *producer.Dedup
	recycler  recycler
	topics    [][]*partition // by topic id, by partition
	gone      topicSet       // deleted topics, whose publishes and records may still arrive
	dropped   topicSet       // topics without files: gone, or deleted with a commit that is no longer known
	ledgerSeq wal.Sequence   // last appended of the ledger stream
	metaSeq   wal.Sequence   // last appended of the metadata stream
	epoch     wal.Epoch
	// closing: finish what is queued; ended: that is done.
	closing, ended bool
	// published is the newest round that the coordinator and the store were given.
	published wal.RoundNumber
	// timed is when the last write that timeWrite saw was submitted.
	timed time.Duration
	// unwritten is the newest round that recovery could not write to segments because the disk was full, or 0.
	unwritten wal.RoundNumber
	// sweepBytes were committed since the last sweep request.
	sweepBytes int64
	// quietBytes were handed over without a wake-up; at nudgeAt, if it is not 0, the wake-up is due.
	quietBytes int
	nudgeAt    time.Duration

	publishes container.Deque[*pubBatch] // backlog
	next      int                        // the first batch's next request
	proposals container.Deque[*proposal] // backlog; served before publishes
	fullSince time.Duration              // since when the first proposal has found the journal full, or 0
	writes    writeQueue                 // backlog
	spare     []message

	gathering roundResponses                  // of the round being filled
	inFlight  container.Deque[roundResponses] // of the sealed rounds
	unflushed atomic.Bool                     // one of them is acknowledged
	hold      roundHold                       // of the gathering round
	held      heldAppends                     // of committed rounds
	nap       runloop.Nap                     // of a stepped engine
	timer     publishTimer
	// missedRound: the next publish did not fit the round, and goes first in the next one.
	missedRound bool
	freeLists   [][]response  // emptied slices for reuse
	oks         responseRun   // not yet passed to their client
	touched     []port.Client // clients with responses to flush
	frame       []byte
	record      wal.Record
	nowMs       uint64
}

// New returns the shard of journal id. Open comes next.
func New(id int, cfg *Config) *Shard {
	s := &Shard{
		id: id, cfg: cfg, coord: cfg.Coordinator, log: cfg.Log.With("shard", id),
		done: make(chan struct{}), journaled: new(atomic.Int64), dedup: producer.NewDedup(producer.MaxBytes),
		hold: newRoundHold(), timer: newPublishTimer(cfg.Now, cfg.Latency.Shard(id)),
	}
	s.recycler.s, s.store = s, newStoreLoop(s)
	s.gone.add(wal.ControlStream().Topic) // it has no partitions
	s.inbox = mpsc.New[message](s.device.Wake)
	return s
}

func (s *Shard) do(f func()) { s.inbox.Push(message{kind: msgDo, do: f}) }

// partitionOf returns the state of a partition, created on first use.
func (s *Shard) partitionOf(topic, index uint16) *partition {
	for int(topic) >= len(s.topics) {
		s.topics = append(s.topics, nil)
	}
	parts := s.topics[topic]
	for int(index) >= len(parts) {
		parts = append(parts, nil)
	}
	s.topics[topic] = parts
	p := parts[index]
	if p == nil {
		p = &partition{stream: wal.StreamID{Kind: wal.Messages, Topic: topic, Partition: index}}
		parts[index] = p
	}
	return p
}

// run is the shard's goroutine. It sends ready the result of its start.
func (s *Shard) run(ready chan<- error) {
	runloop.Dedicate("shard")
	defer close(s.done)
	s.driving.Lock()
	defer s.driving.Unlock()
	if s.cfg.Pin {
		if err := ring.PinThread(s.id); err != nil {
			ready <- fmt.Errorf("shard %d: %w; turn pin_shards off", s.id, err)
			return
		}
	}
	err := s.begin()
	ready <- err
	if err != nil {
		return
	}
	s.loop()
	s.end()
}

// begin opens the shard's device. From then until end, the shard belongs to the calling goroutine.
func (s *Shard) begin() error {
	d, err := s.cfg.OpenDevice()
	if err != nil {
		return fmt.Errorf("shard %d: %w", s.id, err)
	}
	s.disk = d
	s.inline.on, _ = d.(executor)
	s.device.Set(d)
	s.journal.SetDisk(d)
	s.journal.SetClock(s.cfg.Now)
	s.journal.OnFlushed(s.flushed)
	return nil
}

// closeUnstarted closes the journal, if there is one, of a shard that never started. Any goroutine may call it.
func (s *Shard) closeUnstarted() {
	if s.journal == nil {
		return
	}
	runtime.LockOSThread() // for the ring
	defer runtime.UnlockOSThread()
	if err := s.begin(); err != nil {
		s.log.Error("failed to close the journal", logevent.IOCloseFailed.Attr(), "err", err)
		return
	}
	s.end()
}

// end closes the journal and the device.
func (s *Shard) end() {
	d := s.disk
	if s.repl != nil {
		s.repl.release()
	}
	if err := s.journal.Close(runloop.Waiter{Device: d}); err != nil && s.failure.Load() == nil {
		s.log.Error("failed to close the journal", logevent.IOCloseFailed.Attr(), "err", err)
	}
	s.device.Clear()
	if err := d.Close(); err != nil {
		s.log.Error("failed to close the shard's I/O ring", logevent.IOCloseFailed.Attr(), "err", err)
	}
}

// refuseLate refuses what arrived after the shard's last turn. Connections may outlive the engine.
func (s *Shard) refuseLate() {
	s.inbox.Close()
	f := s.failure.Load()
	if f == nil && s.repl != nil {
		f = s.repl.refusal()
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
	s.take()
	s.recycler.step()
	s.gather()
	s.submitRounds()
	s.flushClients() // for publishes that do not wait for the disk: Poll may do the write
	now := s.cfg.Now()
	s.watchSpace(now)
	next = s.journal.Step(now)
	if s.nudgeAt != 0 {
		if now >= s.nudgeAt {
			s.nudge()
		} else {
			next = min(next, s.nudgeAt)
		}
	}
	progress = s.disk.Poll() > 0
	if err := s.journal.Err(); err != nil && s.failure.Load() == nil {
		s.fail(err) // of a write that no round waits for
	}
	if s.repl != nil {
		next = min(next, s.repl.afterPoll(now))
	}
	s.flushClients()
	if !progress && s.closing && s.idle() {
		s.nudge()
		if s.repl == nil && s.journal.Err() == nil {
			// Nothing is in flight, so the snapshot covers START rounds too. A round whose write failed may still be on
			// the disk but is not in the windows, so the next start must replay it.
			s.published = s.journal.NextRound() - 1
		}
		s.snapshot(s.published)
		s.ended = true
	}
	return progress, next
}

// timeout returns how long the shard may sleep.
func (s *Shard) timeout(next time.Duration) time.Duration {
	d := s.cfg.Until(next)
	if s.mustPoll() && (d < 0 || d > pollInterval) {
		d = pollInterval
	}
	return d
}

// pollInterval is how often a shard checks whether what waits can proceed.
const pollInterval = 2 * time.Millisecond

// mustPoll reports whether something waits for a condition that no message announces, such as disk space or writeback.
func (s *Shard) mustPoll() bool {
	return s.closing || s.recycler.phase != announceIdle || s.publishes.Len() > 0 || s.proposals.Len() > 0 ||
		s.writes.Len() > 0 || s.repl != nil && s.repl.waiting()
}

func (s *Shard) idle() bool {
	records, _ := s.journal.Gathered()
	return s.publishes.Len() == 0 && s.proposals.Len() == 0 && s.writes.Len() == 0 && records == 0 &&
		s.journal.InFlight() == 0
}

// take moves the inbox into the backlogs.
func (s *Shard) take() {
	if s.repl != nil {
		s.repl.releaseAcks()
	}
	s.pulse.Beat()
	items := s.inbox.Drain(s.spare)
	for i := range items {
		m := &items[i]
		switch m.kind {
		case msgPublish:
			s.publishes.Push(m.batch)
		case msgPropose:
			s.proposals.Push(m.proposal)
		case msgWrite:
			s.writes.Push(m.write)
		case msgTrim:
			s.journal.Trim(m.round)
		case msgReleaseRuns:
			s.journal.ReleaseRunFiles(m.round)
		case msgSnapshot:
			s.snapshot(m.round)
		case msgDo:
			s.hold.release() // a backup or a change of role may wait for the round
			m.do()
			s.pulse.Beat()
		case msgQuarantine:
			if !s.gone.has(m.topic) {
				s.partitionOf(m.topic, m.index).refusal = quarantinedText
			}
		case msgPeer:
			s.repl.handle(m.frame)
		case msgClose:
			s.closing = true
		}
	}
	s.spare = items
}

// forget drops the state of deleted topics and refuses their publishes from now on. Their records in flight are
// committed, and removed with the files.
func (s *Shard) forget(topics ...uint16) {
	for _, topic := range topics {
		s.gone.add(topic)
		s.dropped.add(topic)
		if int(topic) < len(s.topics) {
			s.topics[topic] = nil
		}
	}
	if s.repl != nil {
		s.repl.forgot()
	}
	s.dedup.DropTopics(s.gone.has)
	s.cfg.Dropped(s.id, s.gone.has)
}

// forgetUncommitted rolls the producer windows back to the commit points: other messages may get the later sequences.
func (s *Shard) forgetUncommitted() {
	windows := s.newWindows()
	if err := windows.Restore(s.dedup.Snapshot(s.committed)); err != nil {
		s.fail(err)
		return
	}
	s.dedup = windows
}

func (s *Shard) newWindows() *producer.Dedup {
	d := producer.NewDedup(producer.MaxBytes)
	d.Committed = s.committed
	return d
}

// committed returns a partition's commit point.
func (s *Shard) committed(id wal.StreamID) wal.Sequence {
	return s.partitionOf(id.Topic, id.Partition).committed
}

// snapshot gives the store the producer windows as of the last committed round. That is at least round, because a sweep
// covers only committed rounds.
func (s *Shard) snapshot(round wal.RoundNumber) {
	s.store.saveSnapshot(wal.SnapshotDedup, uint64(round), s.recycler.saved.Wrap(s.dedup.Snapshot(s.committed)))
}

func partitionStream(topic, partition uint16) wal.StreamID {
	return wal.StreamID{Kind: wal.Messages, Topic: topic, Partition: partition}
}
