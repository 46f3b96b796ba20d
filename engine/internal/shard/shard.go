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
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal"
)

// messageKind says what a message in a shard's inbox asks for.
type messageKind uint8

const (
	msgPublish    messageKind = iota // batch of publishes from an event loop
	msgPropose                       // one record for the ledger, the metadata log or a system topic
	msgWrite                         // a ledger record and messages for one round
	msgTrim                          // the store made everything up to round durable
	msgSnapshot                      // the store begins a sweep up to round and needs the producer windows
	msgDo                            // run do
	msgQuarantine                    // the files of a partition turned out to be damaged
	msgPeer                          // from the other nodes, or about the shard's role among them
	msgClose                         // finish what is queued and stop
)

// message is what a shard's inbox carries.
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
	// window is the producer window last used: mostly the next publish is of the same producer.
	window *producer.Window
	// refusal is the answer to every publish where the partition's files are quarantined, otherwise empty: its
	// sequences can't be continued without knowing where they end.
	refusal string
	// endLost: it isn't known where they end, and last and committed may be too low.
	endLost bool
}

// damagedLeaderText refuses publishes to a damaged partition until another node leads, or this one turns out to be needed.
const damagedLeaderText = "the partition's files are damaged on this node and another node is taking over: retry"

var fencedRefusal = port.Refused(protocol.CodeReadOnlyDegraded, port.FencedText)

// quarantinedText answers publishes to a partition whose files are damaged.
const quarantinedText = "this partition's files are damaged and quarantined: see the report beside them in the broker's data directory"

func errorOf(r *port.Refusal) error { return fmt.Errorf("%w: %s", r.Code, r.Text) }

// Shard appends to one journal and answers when its rounds are committed. Its state belongs to one goroutine, locked to
// its thread; everyone else posts to the inbox.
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
	// dir holds the shard's files. fileBytes is the size of one journal file.
	dir       string
	fileBytes int64

	// Read by other goroutines.
	queued atomic.Int64 // bytes of publishes that wait in the inbox and the backlog
	used   atomic.Int64 // bytes of the journal in use
	// journaled are those of all journals whose segments are on the same device.
	journaled *atomic.Int64
	// flushing is since when the oldest round is at the disk, on the engine's clock; 0: none is. In a cluster progress has that.
	flushing atomic.Int64
	failure  atomic.Pointer[port.Refusal] // why nothing more is acknowledged
	stats    shardStats
	device   runloop.DeviceRef

	// driving is held by whoever runs the shard's turns: its goroutine, or an event loop that lends its thread while the
	// goroutine sleeps and nothing is at the disk, see lend. It guards the rest.
	driving sync.Mutex
	inline  inlineDisk

	// repl is the shard's part in a cluster, nil on a node on its own.
	repl *replication

	disk      runloop.Device
	journal   *wal.Journal
	dedup     *producer.Dedup
	recycler  recycler
	topics    [][]*partition // by topic id, by partition
	gone      topicSet       // deleted topics, whose publishes and records may still be on their way
	dropped   topicSet       // topics without files: those, and such whose deletion is not known to be committed any more
	ledgerSeq wal.Sequence   // last appended of the ledger stream
	metaSeq   wal.Sequence   // last appended of the metadata stream
	epoch     wal.Epoch
	// closing: finish what is queued; ended: that is done.
	closing, ended bool
	// published is the newest round that coordinator and store were given.
	published wal.RoundNumber
	// unwritten is the newest round that recovery could not write to segments, because the disk was full; 0: it wrote all.
	unwritten wal.RoundNumber
	// sweepBytes were committed since a sweep was last asked for.
	sweepBytes int64
	// quietBytes were handed over without a wake-up; at nudgeAt, if it is not 0, the wake-up is due.
	quietBytes int
	nudgeAt    time.Duration

	publishes container.Deque[*pubBatch] // backlog
	next      int                        // the request of the first batch to take next
	proposals container.Deque[*proposal] // backlog; served before publishes
	fullSince time.Duration              // when the journal had no room for the first of them; 0: it has
	writes    writeQueue                 // backlog
	spare     []message

	gathering roundResponses                  // of the round being filled
	inFlight  container.Deque[roundResponses] // of the sealed rounds
	nap       runloop.Nap                     // of a stepped engine
	// crowded: the next publish did not fit the round, and goes first in the next one.
	missedRound bool
	freeLists   [][]response  // emptied answer slices for reuse
	oks         responseRun   // OKs that their client hasn't got yet
	touched     []port.Client // clients with answers to flush
	frame       []byte
	record      wal.Record
	nowMs       uint64
}

// New returns the shard of journal id. Open comes next.
func New(id int, cfg *Config) *Shard {
	s := &Shard{
		id: id, cfg: cfg, coord: cfg.Coordinator, log: cfg.Log.With("shard", id),
		done: make(chan struct{}), journaled: new(atomic.Int64), dedup: producer.NewDedup(producer.MaxBytes),
	}
	s.recycler.s, s.store = s, newStoreLoop(s)
	s.gone.add(wal.ControlStream().Topic) // it has no partitions
	s.inbox = mpsc.New[message](s.device.Wake)
	return s
}

// do runs f on the shard's goroutine.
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

// run is the shard's goroutine. ready is closed, or sent an error, when it can take requests.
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

// begin opens the shard's ring. What comes then belongs to one goroutine, and end comes last.
func (s *Shard) begin() error {
	d, err := s.cfg.OpenDevice()
	if err != nil {
		return fmt.Errorf("shard %d: %w", s.id, err)
	}
	s.disk = d
	s.inline.on, _ = d.(executor)
	s.device.Set(d)
	s.journal.SetDisk(d)
	s.journal.OnFlushed(s.flushed)
	return nil
}

// giveBack closes the journal of a shard that has not begun, if it has one: another one could not be opened. Any goroutine.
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

// end closes the journal and gives the ring back.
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

// leave refuses what came too late, after the shard's goroutine has ended: connections may outlive the engine.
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
			time.Sleep(10 * time.Millisecond) // it may go on like that
		}
		s.inbox.Awake()
		s.flushClients()
	}
}

// turn does everything that can be done without blocking. It reports whether something completed, so that there may be
// more to do at once, and otherwise when there will be. After the last turn, ended is set.
func (s *Shard) turn() (progress bool, next time.Duration) {
	s.take()
	s.recycler.step()
	s.gather()
	s.submitRounds()
	s.flushClients() // of publishes that do not wait for the disk: Poll may be the write
	now := s.cfg.Now()
	s.watchSpace()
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
			// START rounds too: nothing is in flight. A round whose write failed may be on the disk all the same, but the windows
			// don't have it: the next start takes it from there.
			s.published = s.journal.NextRound() - 1
		}
		s.snapshot(s.published)
		s.ended = true
	}
	return progress, next
}

// timeout is how long the shard may sleep: until the journal's next step, and not long while something is refused for a
// reason that no message announces (space on the disk, the store's backlog).
func (s *Shard) timeout(next time.Duration) time.Duration {
	d := s.cfg.Until(next)
	if s.mustPoll() && (d < 0 || d > pollInterval) {
		d = pollInterval
	}
	return d
}

// retryRefused is after how long a shard looks again whether there is room for what waits.
const pollInterval = 2 * time.Millisecond

// timeoutShort tells whether something waits that no message announces.
func (s *Shard) mustPoll() bool {
	return s.closing || s.recycler.phase != announceIdle || s.publishes.Len() > 0 || s.proposals.Len() > 0 || s.writes.Len() > 0 ||
		s.repl != nil && s.repl.waiting()
}

func (s *Shard) idle() bool {
	records, _ := s.journal.Gathered()
	return s.publishes.Len() == 0 && s.proposals.Len() == 0 && s.writes.Len() == 0 && records == 0 && s.journal.InFlight() == 0
}

// take moves the inbox into the backlogs.
func (s *Shard) take() {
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
		case msgSnapshot:
			s.snapshot(m.round)
		case msgDo:
			m.do()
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

// forget drops what is kept of deleted topics. Their records that are still on their way to
// the disk are committed and dropped with the files, publishes that come from now on are refused.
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

// forgetUncommitted takes the producer windows back to what is committed: other messages may get the sequences behind it.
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

// snapshot gives the store the producer windows as of the last committed round, which is at least round: a sweep covers
// committed rounds only.
func (s *Shard) snapshot(round wal.RoundNumber) {
	s.store.saveSnapshot(wal.SnapshotDedup, uint64(round), s.recycler.saved.Wrap(s.dedup.Snapshot(s.committed)))
}

func partitionStream(topic, partition uint16) wal.StreamID {
	return wal.StreamID{Kind: wal.Messages, Topic: topic, Partition: partition}
}
