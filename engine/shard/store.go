package shard

import (
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/mpsc"
	"github.com/mortarmq/mortarmq/engine/internal/runloop"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/shard/incarnation"
	"github.com/mortarmq/mortarmq/internal/invariant"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/loopwatch"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal"
)

type storeMessageKind uint8

const (
	storeAddRound storeMessageKind = iota
	storeRead
	storeSaveSnapshot
	storeRunFunc         // call the message's callback
	storeRunQuery        // the same, for a callback that changes no file
	storeJournalAdvanced // a journal for which the fileChangeQueue waits has stored a round
	storeScheduleSweep
	storeSweep
	storeUrgentSweep
	storeFreeMemory
	storeEndDeferral
	storeSkipToSequence
	storeReplacePartition
	storeInstallSnapshot
	storeAbandonMetadata
	storeExpire
	storeClose
)

// storeMessage is an entry in a store loop's inbox. Its kind determines which other fields are set.
type storeMessage struct {
	kind         storeMessageKind
	snapshotKind wal.SnapshotKind
	round        *wal.Round
	read         *wal.ReadRequest
	position     uint64
	epoch        wal.Epoch
	data         []byte
	expiry       *wal.Expiry
	// stream is the partition that a catch-up skips ahead or replaces. callback runs on the store's goroutine when the
	// request has finished; for storeRunFunc and storeRunQuery, it is the function to run.
	stream   wal.StreamID
	callback func()
}

// storeLoop owns a shard's segments and a device of its own. It writes back committed rounds, sweeps, checkpoints and
// serves cold reads, all off the commit path.
type storeLoop struct {
	shard *Shard
	cfg   *Config
	log   *slog.Logger
	inbox *mpsc.Queue[storeMessage]
	// signalRecovered closes allJournalsRecovered. It is called once all journals are recovered.
	signalRecovered      func()
	allJournalsRecovered chan struct{}
	done                 chan struct{}

	// The shard and other goroutines read the fields of this group.
	lastWrittenBackRound  atomic.Uint64 // the newest round that is in the segments
	pendingWritebackBytes atomic.Int64  // bytes committed and not yet written to segments
	freeBytes             atomic.Int64  // bytes free on the file system, -1 if unknown
	trashBytes            atomic.Int64  // bytes of removed files that are still to be freed
	writtenOnceBytes      atomic.Uint64 // bytes that became part of a segment without writeback
	scrubStats            atomic.Pointer[wal.ScrubStats]
	topicSizeMeter        topicSizeMeter
	pulse                 loopwatch.Pulse
	// minSweepBytes is the minimum number of committed bytes between two sweep requests; see sweepsPerJournalCycle.
	minSweepBytes        atomic.Int64
	journalSpace         atomic.Int64 // see wal.Store.SetJournalSpace
	sweepRequested       atomic.Bool  // a sweep was requested and has not begun
	freeMemoryRequested  atomic.Bool  // a storeFreeMemory is in the inbox
	urgentSweepRequested atomic.Bool  // the journal was reported full, and no sweep has ended since

	deviceRef       runloop.DeviceRef
	disk            runloop.Device
	segmentStore    *wal.Store
	spareInboxSlice []storeMessage
	fileChanges     fileChangeQueue
	failed          bool
	// lastReviewedRegistry is the topic registry for which the store last reviewed which topics need key indexes.
	lastReviewedRegistry *port.Registry
	// incarnations says which incarnation of each topic id the store's files belong to; see topicIDRecycler.
	incarnations      incarnation.Table
	trimHoldState     trimHoldState
	hiddenTopicDamage hiddenTopicDamage
	// installedSnapshotPositions has, for each kind, the position of the newest snapshot installed by a catch-up.
	installedSnapshotPositions map[wal.SnapshotKind]uint64
	// closing is set when the store must write everything back and checkpoint. loopEnded is set once it has done so, or
	// has failed while closing.
	closing, loopEnded bool
	simulatedSleep     runloop.SimulatedSleep // the sleep between turns when a simulation steps the loop
}

func newStoreLoop(s *Shard) *storeLoop {
	l := &storeLoop{
		shard: s, cfg: s.cfg, log: s.cfg.Log.With("store", s.id),
		allJournalsRecovered: make(chan struct{}), done: make(chan struct{}),
		installedSnapshotPositions: map[wal.SnapshotKind]uint64{},
	}
	l.signalRecovered = sync.OnceFunc(func() { close(l.allJournalsRecovered) })
	l.freeBytes.Store(-1)
	l.scrubStats.Store(&wal.ScrubStats{})
	l.inbox = mpsc.New[storeMessage](l.deviceRef.Wake)
	return l
}

// post queues f to run on the store's goroutine. It may have to wait for the journals; see fileChangeQueue.
func (l *storeLoop) post(f func()) { l.inbox.Push(storeMessage{kind: storeRunFunc, callback: f}) }

// postQuery is like post for a function that changes no file, and so does not wait. It returns false after a shutdown.
func (l *storeLoop) postQuery(f func()) bool {
	return l.inbox.Push(storeMessage{kind: storeRunQuery, callback: f})
}

// addRound queues a committed round and takes over the caller's reference to it. It does not wake the store; see
// waker.schedule.
func (l *storeLoop) addRound(r *wal.Round) {
	l.pendingWritebackBytes.Add(int64(r.Bytes()))
	if !l.inbox.PushQuietly(storeMessage{kind: storeAddRound, round: r}) {
		r.Release()
	}
}

func (l *storeLoop) saveSnapshot(kind wal.SnapshotKind, position uint64, data []byte) {
	epoch := wal.Epoch(l.cfg.SnapshotEpoch.Load())
	l.inbox.Push(storeMessage{
		kind: storeSaveSnapshot, snapshotKind: kind, position: position, epoch: epoch, data: data,
	})
}

// scheduleSweep asks for a sweep that nobody waits for.
func (l *storeLoop) scheduleSweep() { l.inbox.Push(storeMessage{kind: storeScheduleSweep}) }

// endDeferral asks for the writeback that the store has deferred; see wal.Store.EndDeferral.
func (l *storeLoop) endDeferral() { l.inbox.Push(storeMessage{kind: storeEndDeferral}) }

// requestSweep asks for a sweep that someone waits for. Repeating the call before that sweep begins does nothing.
func (l *storeLoop) requestSweep() {
	if l.sweepRequested.CompareAndSwap(false, true) {
		l.inbox.Push(storeMessage{kind: storeSweep})
	}
}

// requestUrgentSweep asks for a sweep, with writeback at full speed, because publishes wait for journal space.
func (l *storeLoop) requestUrgentSweep() {
	l.requestSweep()
	if l.urgentSweepRequested.CompareAndSwap(false, true) {
		l.inbox.Push(storeMessage{kind: storeUrgentSweep})
	}
}

// requestWriteback asks for writeback at once, which frees the memory of committed rounds.
func (l *storeLoop) requestWriteback() {
	if l.freeMemoryRequested.CompareAndSwap(false, true) {
		l.inbox.Push(storeMessage{kind: storeFreeMemory})
	}
}

// run is the store's goroutine. It calls the function open and sends its result on the channel opened. After a success
// it waits until all journals are recovered, and then serves until the store is closed.
func (l *storeLoop) run(open func() error, opened chan<- error) {
	runloop.DedicateThread("store")
	defer close(l.done)
	err := open()
	opened <- err
	if err != nil {
		return
	}
	<-l.allJournalsRecovered
	l.loop()
	l.closeDevice()
}

// open recovers the journal and its store. It opens the device that the store uses from then on.
func (l *storeLoop) open(o wal.OpenOptions, h wal.Handler) (*wal.Journal, *wal.Recovery, error) {
	d, err := l.cfg.OpenDevice()
	if err != nil {
		return nil, nil, err
	}
	l.disk = d
	l.deviceRef.Set(d)
	o.Store.Keys = l.keyIndexOptions()
	if o.Store.PaceRemovals {
		o.Journal.Discard = func(path string) { l.post(func() { l.segmentStore.Discard(path) }) }
	}
	journal, store, recovery, err := wal.Open(o, runloop.DeviceWaiter{Device: d}, h)
	if err != nil {
		l.closeDevice()
		return nil, nil, err
	}
	l.segmentStore = store
	l.pendingWritebackBytes.Store(store.PendingBytes())
	l.freeBytes.Store(store.FreeBytes())
	l.hiddenTopicDamage.addReports(recovery.Quarantined...)
	l.registerCallbacks()
	return journal, recovery, nil
}

// keyIndexOptions tells the store which topics need a key index, and limits the indexes to the disk space that is free
// for messages.
func (l *storeLoop) keyIndexOptions() wal.KeyOptions {
	return wal.KeyOptions{
		Indexed: func(topic uint16) (indexed, known bool) {
			t, ok := l.cfg.Coordinator.Registry().Topic(topic)
			return ok && t.Index, ok
		},
		Room: l.shard.space.lastFreeBytes,
	}
}

func (l *storeLoop) closeDevice() {
	l.deviceRef.Clear()
	if err := l.disk.Close(); err != nil {
		l.log.Error("closing the store's I/O ring failed", logevent.StorageCloseFailed.Attr(), "err", err)
	}
}

func (l *storeLoop) registerCallbacks() {
	sh := l.shard
	l.segmentStore.OnWritten(func(n wal.RoundNumber) {
		l.lastWrittenBackRound.Store(uint64(n))
		l.cfg.Coordinator.Written(l.shard.id, n)
	})
	l.segmentStore.OnDurable(func(n wal.RoundNumber) {
		sh.inbox.Push(inboxMessage{kind: msgTrimJournal, round: n})
	})
	l.segmentStore.OnRunsReleased(func(n wal.RoundNumber) {
		sh.inbox.Push(inboxMessage{kind: msgReleaseRunFiles, round: n})
	})
	l.segmentStore.OnQuarantine(func(r wal.QuarantineReport) {
		if id := r.Stream; id.Kind == wal.Messages {
			sh.inbox.Push(inboxMessage{kind: msgQuarantine, topic: id.Topic, partition: id.Partition})
		}
		l.hiddenTopicDamage.addReports(r)
		l.cfg.OnQuarantine(sh.id, r)
	})
	l.segmentStore.OnSweepStart(func(n wal.RoundNumber) {
		l.sweepRequested.Store(false)
		sh.inbox.Push(inboxMessage{kind: msgDedupSnapshot, round: n})
	})
}

func (l *storeLoop) loop() {
	d := l.disk
	for {
		progress, next := l.runTurn()
		if l.loopEnded {
			return
		}
		if progress || l.cfg.TimeoutUntil(next) == 0 || !l.inbox.Sleep() {
			ring.Yield() // let the threads of the commit path run first
			continue
		}
		if _, err := d.Wait(l.cfg.TimeoutUntil(next)); err != nil {
			l.fail(fmt.Errorf("waiting for the disk: %w", err))
			time.Sleep(10 * time.Millisecond)
		}
		l.inbox.Awake()
	}
}

// runTurn does all of the store's work that can be done without blocking. Its results are those of Shard.runTurn.
func (l *storeLoop) runTurn() (progress bool, next time.Duration) {
	l.drainInbox()
	l.resumeTrims()
	l.hiddenTopicDamage.containDamage(l.segmentStore, l.shard)
	if r := l.cfg.Coordinator.Registry(); r != l.lastReviewedRegistry {
		l.lastReviewedRegistry = r
		l.segmentStore.ReviewKeys()
	}
	l.segmentStore.SetJournalSpace(l.journalSpace.Load())
	next = l.segmentStore.Step(l.cfg.Now())
	l.pendingWritebackBytes.Store(l.segmentStore.PendingBytes())
	l.freeBytes.Store(l.segmentStore.FreeBytes())
	l.trashBytes.Store(l.segmentStore.TrashBytes())
	l.writtenOnceBytes.Store(l.segmentStore.LinkedBytes())
	l.minSweepBytes.Store(l.segmentStore.SweepBytes())
	if st := l.segmentStore.Scrubbed(); st != *l.scrubStats.Load() {
		changed := st // copy, so that st does not escape to the heap in every turn
		l.scrubStats.Store(&changed)
	}
	l.failOnStoreError()
	progress = l.disk.Poll() > 0
	// Allow a new urgent request if no urgent sweep is under way. Either the requested sweep has ended, or the request
	// is still in the inbox, in which case repeating it does no harm.
	if l.urgentSweepRequested.Load() && !l.segmentStore.Hurries() {
		l.urgentSweepRequested.Store(false)
	}
	l.loopEnded = l.closing && (l.segmentStore.Closed() || l.failed)
	return progress, next
}

func (l *storeLoop) drainInbox() {
	l.pulse.Beat()
	items := l.inbox.Drain(l.spareInboxSlice)
	for i := range items {
		l.pulse.Beat()
		l.handleMessage(&items[i])
		for l.fileChanges.pollFront() {
			l.changeFiles(l.fileChanges.pop())
		}
	}
	l.spareInboxSlice = items
}

// handleMessage handles the messages that are safe while the coordinator is ahead of a journal, because they only read
// files or act on rounds that the store has. Every other kind goes through fileChanges.
func (l *storeLoop) handleMessage(m *storeMessage) {
	switch m.kind {
	case storeAddRound:
		l.fileChanges.lastAddedRound = m.round.Number
		if l.failed { // no round may be stored after one that the store has refused
			m.round.Release()
		} else if err := l.segmentStore.Add(m.round); err != nil {
			l.fail(err)
		}
	case storeRead:
		l.freeMemoryForRead(m.read)
		l.segmentStore.Read(m.read)
	case storeRunQuery:
		m.callback()
	case storeJournalAdvanced:
	case storeExpire:
		l.segmentStore.Expire(m.expiry)
	case storeScheduleSweep:
		l.segmentStore.ScheduleSweep()
	case storeEndDeferral:
		l.segmentStore.EndDeferral()
	case storeSweep:
		l.segmentStore.RequestSweep()
	case storeUrgentSweep:
		l.segmentStore.Hurry()
	case storeFreeMemory:
		l.freeMemoryRequested.Store(false)
		l.segmentStore.FreeMemory()
	case storeClose:
		// The shards have ended, so a change that still waits depends on a failed write, and is never carried out.
		l.closing = true
		l.segmentStore.StartClose()
	default:
		l.fileChanges.push(m)
	}
}

// changeFiles carries out a request that has passed fileChanges.
func (l *storeLoop) changeFiles(m storeMessage) {
	l.pulse.Beat()
	switch m.kind {
	case storeSaveSnapshot:
		if m.snapshotKind != wal.SnapshotDedup && m.position < l.installedSnapshotPositions[m.snapshotKind] {
			return // older than the snapshot that a catch-up has installed
		}
		l.segmentStore.SaveSnapshot(m.snapshotKind, m.position, m.epoch, m.data)
	case storeRunFunc:
		m.callback()
	case storeSkipToSequence:
		l.segmentStore.Skip(m.stream, wal.Sequence(m.position), m.callback)
	case storeReplacePartition:
		l.segmentStore.Replace(m.stream, wal.Sequence(m.position), m.callback)
	case storeInstallSnapshot:
		l.installedSnapshotPositions[m.snapshotKind] = max(l.installedSnapshotPositions[m.snapshotKind], m.position)
		l.segmentStore.Install(m.snapshotKind, m.position, m.epoch, m.data, m.callback)
	case storeAbandonMetadata:
		l.segmentStore.GiveUpMetadata()
	default:
		invariant.Fail("store.request_handled", "shard", l.shard.id, "kind", m.kind)
	}
}

// failOnStoreError stops writes if the store has failed. The journal's data is safe, but it can no longer be trimmed.
func (l *storeLoop) failOnStoreError() {
	if err := l.segmentStore.Err(); err != nil {
		l.fail(err)
	}
}

func (l *storeLoop) fail(err error) {
	if l.failed {
		return
	}
	l.failed = true
	l.log.Error("segment writeback failed; refusing writes until restart, check the disk", logevent.StoreFailed.Attr(),
		"err", err)
	l.shard.stopWrites(fmt.Errorf("store %d: %w", l.shard.id, err))
}

// freeMemoryForRead takes memory back from deferred writeback and the history if reads lack it, so that a refused read
// succeeds when it is retried. The reads of a catch-up, which salvage, leave a current pin alone, because that catch-up
// depends on it.
func (l *storeLoop) freeMemoryForRead(req *wal.ReadRequest) {
	if !l.segmentStore.LacksReadMemory() {
		return
	}
	l.segmentStore.EndDeferral()
	switch r := l.shard.repl; {
	case r == nil:
	case req.Salvage:
		l.shard.post(r.history.evictExcess)
	default:
		l.shard.post(r.history.dropPin)
	}
}
