// Package engine is the broker without its network: shards that make publishes durable, the store behind each journal,
// and the coordinator that serves consumers.
//
// The goroutines and what each of them owns:
//
//	event loop   an Ingress; checks requests and hands them over in batches
//	shard        a wal.Journal and a ring: appends, grouped flushes, producer windows, answers to PUB
//	store        a wal.Store and a ring: segments, sweeps, checkpoints, cold reads; one behind each shard
//	delivery     a ledger, a tail cache and the sending of messages; one beside each shard (engine/internal/delivery)
//	coordinator  metadata and group membership (engine/coord)
//
// They share nothing but committed rounds, which are immutable and reference-counted, and a few atomic counters. See
// docs/internals/architecture.md for the path of a publish and of a delivery.
package engine

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/internal/delivery"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal"
)

// ringEntries is the depth of each ring. A shard has a few operations in flight, a store up to a few hundred.
const ringEntries = 256

// Engine is a running broker. Create it with Open, end it with Close.
type Engine struct {
	beginnings beginnings

	opts    Options
	log     *slog.Logger
	started time.Time
	epoch   atomic.Uint32 // wal.Epoch; in a cluster the leader's
	backend string
	reason  string

	pools  []*ring.Pool
	shards []*shard
	stores []*storeLoop
	coord  *coord.Coordinator
	// backups serves BACKUP.
	backups *backups
	// layout is that of a standalone broker. After Open it belongs to the coordinator's goroutine.
	layout   layout
	identity identity
	// sleepers are what the coordinator's goroutine, and then each delivery loop's, sleeps on; nil with Options.Stepped.
	sleepers []*ring.Sleeper

	stopCoord  context.CancelFunc
	coordBegun bool // of a stepped engine
	coordNap   nap
	coordDone  chan struct{}

	mu      sync.Mutex
	failure error // first of a shard, a store or the coordinator
	closed  bool
	// scrubbedBefore is what scrubs did before a node opened its engine anew. It is set before others see the engine.
	scrubbedBefore []wal.ScrubStats
	// dedupLost says why recovery found the producers' windows incomplete. It is set before others see the engine.
	dedupLost error
	// quarantined is what is not served because its files are damaged.
	quarantined []wal.QuarantineReport
	// unserved are the partitions among it; nil: none. It is replaced, never changed.
	unserved atomic.Pointer[map[wal.StreamID]struct{}]
}

// Open recovers the data directory and starts the broker's goroutines. It returns once requests can be served. The
// caller must hold the directory's lock.
func Open(opts Options) (*Engine, error) {
	if opts.Logger == nil {
		opts.Logger = slog.Default()
	}
	if err := opts.Validate(); err != nil {
		return nil, err
	}
	e := &Engine{opts: opts, log: opts.Logger, started: time.Now(), coordDone: make(chan struct{})}
	e.backups = newBackups(e)
	var journals int
	var ages *coord.AgeClock
	var reads *delivery.Replica
	if c := opts.cluster; c != nil {
		journals, ages, reads = c.logs, c.ages, c.reads // the cluster has agreed on the number
	} else {
		if err := e.openStandalone(); err != nil {
			return nil, err
		}
		journals = e.layout.Journals
	}
	sleeper, loopSleepers, err := e.openSleepers(journals)
	if err != nil {
		return nil, err
	}
	e.coord = coord.New(coord.Options{
		RaiseLevel:              e.raiseLevel,
		ClusterID:               func() [16]byte { return e.identity.handshake().ClusterID },
		TopicIDs:                int(opts.TopicIDs),
		TinyTimers:              opts.TinyTimers,
		Ages:                    ages,
		Replica:                 reads,
		Sleeper:                 sleeper,
		LoopSleepers:            loopSleepers,
		LoopStarted:             func(int) { dedicate("delivery") },
		NodeID:                  opts.cluster.node(),
		Standby:                 opts.cluster != nil,
		Alone:                   opts.cluster != nil && opts.cluster.alone,
		PartitionDefaultCount:   opts.PartitionDefaultCount,
		DeliveryMaxAttempts:     opts.DeliveryMaxAttempts,
		DeliveryLease:           opts.DeliveryLease,
		PollMaxWait:             opts.PollMaxWait,
		CreditInitialCount:      opts.CreditInitialCount,
		MetadataSnapshotRecords: opts.MetadataSnapshotRecords,
		RetentionEvery:          opts.RetentionEvery,
		DLQRetention:            opts.DLQRetention,
		TailBytes:               opts.TailBytes,
		Seed:                    opts.Seed,
		Logger:                  opts.Logger,
		Now:                     e.now,
		WallMs:                  e.wallMs,
	}, engineLog{e}, engineStore{e}, e.place, journals)
	for i := range journals {
		e.pools = append(e.pools, opts.newPool(journals))
		e.shards = append(e.shards, newShard(e, i))
		e.stores = append(e.stores, newStoreLoop(e, i))
		e.shards[i].store = e.stores[i]
	}
	if err := e.recover(); err != nil {
		e.abandon()
		return nil, err
	}
	if err := e.start(); err != nil {
		e.abandon()
		return nil, err
	}
	return e, nil
}

// recovery is the wal.Handler of one journal: it folds what was on disk into the coordinator and the producer windows.
type recovery struct {
	e       *Engine
	journal int
}

func (h recovery) Snapshot(kind wal.SnapshotKind, position uint64, data []byte) error {
	switch kind {
	case wal.SnapshotMetadata:
		return h.e.coord.RestoreMetadata(position, data)
	case wal.SnapshotCursors:
		return h.e.coord.RestoreLedger(h.journal, position, data)
	case wal.SnapshotDedup:
		return h.e.shards[h.journal].restoreDedup(data)
	default:
		return fmt.Errorf("unknown snapshot kind %d", kind)
	}
}

func (h recovery) Record(s wal.StreamID, r *wal.Record, fromJournal bool) error {
	switch s.Kind {
	case wal.Metadata:
		return h.e.coord.ReplayMetadata(r)
	case wal.Ledger:
		return h.e.coord.ReplayLedger(h.journal, r)
	case wal.Messages:
		if fromJournal {
			h.e.shards[h.journal].dedup.Replay(s, r)
		}
		return nil
	default:
		return fmt.Errorf("record has unknown stream kind %d", s.Kind)
	}
}

// recover opens every journal in turn. The store goroutines do it, each on the ring that it keeps.
func (e *Engine) recover() (err error) {
	var recoveries []*wal.Recovery
	defer func() {
		if err == nil {
			return
		}
		for _, r := range recoveries { // what nobody has taken over
			for _, round := range slices.Concat(r.Unwritten, r.Pending) {
				round.Release()
			}
		}
	}()
	var epoch wal.Epoch
	for i, l := range e.stores {
		if err := e.checkMounted(i); err != nil {
			return err
		}
		var o opened
		if e.opts.Stepped {
			o = l.open(e.openOptions(i), recovery{e: e, journal: i})
		} else {
			report := make(chan opened, 1)
			go l.run(e.openOptions(i), recovery{e: e, journal: i}, report)
			o = <-report
		}
		if o.err != nil {
			return o.err
		}
		e.shards[i].journal = o.journal
		recoveries = append(recoveries, o.recovery)
		epoch = max(epoch, o.recovery.Epoch)
		e.report(i, o.recovery)
	}
	if c := e.opts.cluster; c != nil {
		if err := e.beyondRepair(); err != nil && !c.alone {
			return err
		}
		epoch = 0
		for _, r := range recoveries {
			epoch = max(epoch, r.Log.Last.Epoch)
		}
	}
	e.epoch.Store(uint32(epoch))
	lastTopic := uint16(0)
	for i, r := range recoveries {
		lastTopic = max(lastTopic, r.LastTopic)
		s := e.shards[i]
		s.epoch, s.published = epoch, r.Committed
		for id, last := range r.LastSequences {
			switch id.Kind {
			case wal.Ledger:
				s.ledgerSeq = last
			case wal.Metadata:
				s.metaSeq = last
			case wal.Messages:
				p := s.partitionOf(id.Topic, id.Partition)
				p.last, p.committed, p.lastMs = last, last, r.LastTimes[id]
				e.coord.SetBounds(id.Topic, id.Partition, r.FirstSequences[id], last)
			case wal.Replica:
				// Positions of rounds are no records of a stream.
			}
		}
		s.recovered()
		s.recycler.recovered()
		for _, topic := range r.Dropped {
			s.dropped.add(topic)
		}
		for _, q := range r.Quarantined {
			e.coord.SetDamaged(q.Stream.Topic, q.Stream.Partition)
		}
	}
	e.coord.Epoch(epoch)
	if err := e.coord.CheckIDs(lastTopic); err != nil && !e.opts.cluster.behindOthers() {
		return err
	}
	e.knowDeleted()
	if err := e.raiseTrimmed(); err != nil {
		return err
	}
	if c := e.opts.cluster; c != nil {
		for i, r := range recoveries {
			if err := c.join(e.shards[i], r); err != nil {
				return err
			}
		}
		e.restoreTails(recoveries)
		return nil // the recovery goes on until this node leads
	}
	if err := e.persistLevel(e.coord.FeatureLevel()); err != nil {
		return err
	}
	if err := e.coord.Recovered(); err != nil {
		return err
	}
	e.restoreTails(recoveries)
	return nil
}

// checkMounted refuses a shard's directory with nothing in it once there have been topics, which the first shard's metadata tells: it is
// the mount point of a device that isn't mounted. What is published there would be gone when it is mounted again. The other nodes of a
// cluster have what is missing, see wal.Open.
func (e *Engine) checkMounted(shard int) error {
	if c := e.opts.cluster; shard == 0 || e.opts.Stepped || c != nil && !c.alone || e.coord.LastTopic() == 0 {
		return nil
	}
	dir := e.shardDir(shard)
	list, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if slices.ContainsFunc(list, func(f os.DirEntry) bool { return f.Name() != "lost+found" }) {
		return nil
	}
	return fmt.Errorf("%s is empty, but this broker has had topics: if a device belongs there, mount it; if its data is lost, create a file in "+
		"that directory to start with empty partitions", dir)
}

// knowDeleted tells shards and stores which topics are deleted already. In a cluster records of them may still come, in rounds from
// before the deletion, behind the snapshot that says so.
func (e *Engine) knowDeleted() {
	for i, s := range e.shards {
		s.dedup.DropTopics(s.recycler.deleted)
		for topic := range int(e.coord.LastTopic()) {
			if id := uint16(topic + 1); s.recycler.deleted(id) {
				s.gone.add(id)
				s.dropped.add(id)
				e.stores[i].store.KnowDeleted(id)
			}
		}
	}
}

// raiseTrimmed has partitions that end before they begin go on where they begin: what they had was trimmed, and the journal that said so was
// lost, or never came here. Their sequences must not be given out again: what got them would be taken for trimmed. Where there are other nodes
// these know.
func (e *Engine) raiseTrimmed() error {
	if c := e.opts.cluster; c != nil && !c.alone {
		return nil
	}
	var errs []error
	e.coord.EachTrimmed(func(topic, partition uint16, first wal.Sequence) {
		s := e.shardOf(topic, partition)
		p := s.partitionOf(topic, partition)
		if p.last+1 >= first {
			return
		}
		raised, err := e.stores[s.id].store.Raise(partitionStream(topic, partition), first)
		if raised {
			p.last, p.committed = first-1, first-1
			e.coord.SetBounds(topic, partition, first, first-1)
		}
		errs = append(errs, err)
	})
	return errors.Join(errs...)
}

// beyondRepair returns an error, a wal.ErrCorrupt, where a node of a cluster can't get what is damaged from the others file by
// file: a partition that begins anew needs a checkpoint, and there is none while the metadata is quarantined; and without the
// producers' windows there would be none that could be saved.
func (e *Engine) beyondRepair() error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.dedupLost != nil {
		return fmt.Errorf("%w: producer deduplication state: %w", wal.ErrCorrupt, e.dedupLost)
	}
	i := slices.IndexFunc(e.quarantined, isMetadata)
	if i < 0 || !slices.ContainsFunc(e.quarantined, func(q wal.QuarantineReport) bool { return !isMetadata(q) }) {
		return nil
	}
	return fmt.Errorf("%w: the metadata and partitions are quarantined: %s", wal.ErrCorrupt, e.quarantined[i].Cause)
}

// restoreTails gives the coordinator what a full disk keeps from its segments.
func (e *Engine) restoreTails(recoveries []*wal.Recovery) {
	for i, r := range recoveries {
		if len(r.Unwritten) == 0 {
			continue
		}
		e.log.Warn("the disk is full; publishes are refused until space is freed, and reads continue", logevent.StartedWithFullDisk.Attr(), "journal", i)
		e.shards[i].unwritten = r.Unwritten[len(r.Unwritten)-1].Number
		for _, round := range r.Unwritten {
			e.coord.RestoreTail(i, round)
		}
		r.Unwritten = nil
		e.coord.Written(i, e.stores[i].store.Written())
	}
}

// report tells the operator what the recovery of a journal found, and keeps what is not served.
func (e *Engine) report(journal int, r *wal.Recovery) {
	log := e.log.With("journal", journal)
	log.Info("recovered", logevent.JournalRecovered.Attr(), "epoch", r.Epoch, "rounds", r.Rounds, "bytes", r.Bytes, "took", r.Duration)
	if r.Torn != nil {
		log.Info("truncated an incomplete write at the end of the journal", logevent.TornWriteTruncated.Attr(), "what", r.Torn)
	}
	if r.DedupLost != nil {
		e.dedupLost = r.DedupLost
		log.Warn("producer deduplication state is incomplete; a resent publish from before the crash may be stored twice",
			logevent.DedupIncomplete.Attr(), "err", r.DedupLost)
	}
	if c := e.opts.cluster; c != nil && (r.Metadata != nil || len(r.Quarantined) > 0) {
		c.damaged(journal)
	}
	if r.Metadata != nil {
		e.coord.Quarantine(r.Metadata.Cause)
		e.quarantine(*r.Metadata)
	}
	e.quarantine(r.Quarantined...)
	for _, q := range r.Quarantined {
		log.Error("quarantined data is unavailable until it is repaired", logevent.StartedWithQuarantine.Attr(), "stream", q.Stream, "path", q.Path, "report", q.Report, "cause", q.Cause)
		if q.Stream.Kind == wal.Messages {
			p := e.shards[journal].partitionOf(q.Stream.Topic, q.Stream.Partition)
			p.refusal, p.endLost = quarantinedText, !q.EndKnown
		}
	}
}

// quarantine notes what is not served any more.
func (e *Engine) quarantine(r ...wal.QuarantineReport) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.quarantined = append(e.quarantined, r...)
	e.noteUnserved()
}

// noteUnserved makes the quarantined partitions known to event loops. It runs under the mutex.
func (e *Engine) noteUnserved() {
	unserved := map[wal.StreamID]struct{}{}
	for i := range e.quarantined {
		if id := e.quarantined[i].Stream; id.Kind == wal.Messages {
			unserved[id] = struct{}{}
		}
	}
	e.unserved.Store(&unserved)
}

// isQuarantined tells whether a partition's files are damaged. Any goroutine.
func (e *Engine) isQuarantined(topic, partition uint16) bool {
	unserved := e.unserved.Load()
	if unserved == nil {
		return false
	}
	_, is := (*unserved)[partitionStream(topic, partition)]
	return is
}

// shardDir is where everything of a shard lives: the first in the data directory itself, each further one in a directory
// of its own below it, which can be a mount point of another device.
func (e *Engine) shardDir(i int) string {
	if i == 0 {
		return e.opts.DataDir
	}
	return filepath.Join(e.opts.DataDir, fmt.Sprintf("shard-%d", i))
}

func (e *Engine) openOptions(i int) wal.OpenOptions {
	dir := e.shardDir(i)
	o := wal.OpenOptions{
		Journal: wal.JournalOptions{
			Dir: filepath.Join(dir, journalDir, fmt.Sprint(i)), ID: i,
			MaxRoundBytes: e.opts.MaxRoundBytes, MaxInFlight: e.opts.JournalQueueDepth,
			FileBytes: e.opts.JournalFileBytes, MinFiles: e.opts.JournalMinFiles, MaxFiles: e.opts.JournalMaxFiles,
			Pool: e.pools[i], Logger: e.log.With("journal", i),
		},
		Store: wal.StoreOptions{
			Dir: dir, Journal: i, SegmentMaxBytes: e.opts.SegmentMaxBytes,
			WriteOutMost: e.opts.MemoryBytes / 4,
			SweepMost:    e.opts.journalBytes() / 2,
			Pool:         e.pools[i], Logger: e.log.With("journal", i), Wall: e.wallMs, MaxOpenFiles: e.openFiles(),
			ScrubBytes: e.opts.ScrubBytes, ScrubAfter: e.opts.ScrubAfter, ScrubEvery: e.opts.ScrubEvery,
		},
		Deleted: e.shards[i].recycler.deleted,
		Now:     e.now,
	}
	if o.Store.ScrubBytes == 0 {
		o.Store.ScrubBytes = -1
	}
	if c := e.opts.cluster; c != nil {
		o.Replicated, o.Alone, o.Suspect, o.Made, o.Journal.Random = true, c.alone, c.suspect, c.made, c.random
	}
	return o
}

// openFiles is a store's share of the descriptors.
func (e *Engine) openFiles() int {
	if e.opts.MaxOpenFiles == 0 {
		return wal.DefaultMaxOpenFiles
	}
	return min(max(e.opts.MaxOpenFiles/len(e.stores), minOpenFiles), wal.DefaultMaxOpenFiles)
}

// start sets the goroutines going once everything is recovered.
func (e *Engine) start() error {
	e.shareDisks()
	if e.opts.Stepped {
		return e.startStepped()
	}
	for _, s := range e.shards {
		ready := make(chan error, 1)
		go s.run(ready)
		if err := <-ready; err != nil {
			return err
		}
	}
	for _, l := range e.stores {
		close(l.start)
	}
	ctx, cancel := context.WithCancel(context.Background())
	e.stopCoord = cancel
	go func() {
		dedicate("coordinator")
		defer close(e.coordDone)
		if err := e.coord.Run(ctx); err != nil && !errors.Is(err, context.Canceled) {
			e.failed(fmt.Errorf("coordinator: %w", err))
		}
	}()
	return nil
}

// shareDisks has the shards whose directories are on one device count what the journals of all of them hold, see shard.roomBeside.
func (e *Engine) shareDisks() {
	devices := map[uint64]*atomic.Int64{}
	for i, s := range e.shards {
		var st unix.Stat_t
		if !e.opts.Stepped { // that is on one disk
			if err := unix.Stat(e.shardDir(i), &st); err != nil {
				e.log.Warn("cannot identify the shard's device", logevent.ShardDeviceUnknown.Attr(), "shard", i, "err", err)
				continue
			}
		}
		if devices[st.Dev] == nil {
			devices[st.Dev] = s.journaled
		}
		s.journaled = devices[st.Dev]
	}
}

// Close ends the broker in order: the coordinator finishes what it proposed, shards commit what is queued, the stores
// write everything out, sweep and checkpoint. The network must be closed before. Data is safe whatever it returns.
func (e *Engine) Close(ctx context.Context) error {
	e.mu.Lock()
	if e.closed {
		e.mu.Unlock()
		return nil
	}
	e.closed = true
	e.mu.Unlock()
	if e.opts.Stepped {
		return e.closeStepped()
	}
	e.stopCoord()
	if err := await(ctx, e.coordDone, "the coordinator"); err != nil {
		return err
	}
	if err := e.closeSleepers(); err != nil {
		e.log.Warn("failed to close the coordinator's eventfd", logevent.IOCloseFailed.Attr(), "err", err)
	}
	for _, s := range e.shards {
		s.inbox.Push(message{kind: msgClose})
	}
	for _, s := range e.shards {
		if err := await(ctx, s.done, fmt.Sprintf("shard %d", s.id)); err != nil {
			return err
		}
		s.leave()
	}
	for _, l := range e.stores {
		l.inbox.Push(storeMessage{kind: storeClose})
	}
	for _, l := range e.stores {
		if err := await(ctx, l.done, fmt.Sprintf("the store of shard %d", l.id)); err != nil {
			return err
		}
		l.inbox.Close()
	}
	e.retirePools()
	return e.Err()
}

// retirePools gives the memory back that was kept for reuse, since a node of a cluster opens one engine after the other. What
// connections still hold of recent rounds goes the same way when they let go of it.
func (e *Engine) retirePools() {
	for _, p := range e.pools {
		p.Retire()
	}
}

func await(ctx context.Context, done <-chan struct{}, what string) error {
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("closing: %s did not finish in time: %w (acknowledged data is safe in the journal)", what, ctx.Err())
	}
}

// abandon stops the goroutines of an Open that failed.
func (e *Engine) abandon() {
	if e.opts.Stepped {
		_ = e.closeStepped()
		return
	}
	for _, s := range e.shards {
		if s.device.live() {
			s.inbox.Push(message{kind: msgClose})
			<-s.done
		} else {
			s.giveBack()
		}
	}
	for _, l := range e.stores {
		if !l.device.live() {
			continue
		}
		select {
		case <-l.start:
		default:
			close(l.start)
		}
		l.inbox.Push(storeMessage{kind: storeClose})
		<-l.done
	}
	_ = e.closeSleepers() // nothing was slept on
	e.retirePools()
}

// failed keeps the first failure, for the health check, and has the coordinator refuse what can't be committed.
func (e *Engine) failed(err error) {
	e.mu.Lock()
	first := e.failure == nil
	if first {
		e.failure = err
	}
	e.mu.Unlock()
	if first {
		e.coord.LogFailed(err.Error())
		if c := e.opts.cluster; c != nil {
			c.failed(err)
		}
	}
}

// Err returns the failure that stopped part of the broker, or nil.
func (e *Engine) Err() error {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.failure
}

// now is the monotonic time since the engine was opened; wallMs the wall clock in Unix milliseconds.
func (e *Engine) now() time.Duration {
	if c := e.opts.Clock; c != nil {
		return c.Now()
	}
	return time.Since(e.started)
}

func (e *Engine) wallMs() uint64 { return e.opts.wallMs() }

func (o *Options) wallMs() uint64 {
	if c := o.Clock; c != nil {
		return c.WallMs()
	}
	return uint64(time.Now().UnixMilli())
}

// until is the time to sleep before next, an instant on the clock of now: negative, for ever, where that is wal.Never.
func (e *Engine) until(next time.Duration) time.Duration {
	if next == wal.Never {
		return -1
	}
	return max(next-e.now(), 0)
}

// place says which journal a partition lives in. It never changes for a data directory.
func (e *Engine) place(topic, partition uint16) int {
	return placement(topic, partition, len(e.shards))
}

func placement(topic, partition uint16, journals int) int {
	return (int(topic) + int(partition)) % journals
}

func (e *Engine) shardOf(topic, partition uint16) *shard { return e.shards[e.place(topic, partition)] }

// Stopping tells the engine that the connections are about to be closed because the broker stops: consumers get what was
// in flight again without a failed attempt. Close follows.
func (e *Engine) Stopping() { e.coord.Stopping() }

// ClientClosed tells the engine that a connection is gone. Its unanswered requests are still carried out.
func (e *Engine) ClientClosed(c coord.Client) { e.coord.Closed(c) }

// ClientWritable tells the engine that a connection's outstanding bytes have drained.
func (e *Engine) ClientWritable(c coord.Client) { e.coord.Writable(c) }

// engineLog gives the coordinator the journals.
type engineLog struct{ e *Engine }

func (l engineLog) ProposeMetadata(id uint64, value []byte) error {
	return l.e.shards[0].submit(wal.StreamID{Kind: wal.Metadata}, id, value)
}

func (l engineLog) ProposeLedger(journal int, id uint64, value []byte) error {
	return l.e.shards[journal].submit(wal.StreamID{Kind: wal.Ledger}, id, value)
}

func (l engineLog) ProposeMessage(topic, partition uint16, id uint64, key, head, value []byte) error {
	stream := wal.StreamID{Kind: wal.Messages, Topic: topic, Partition: partition}
	return l.e.shardOf(topic, partition).submitMessage(stream, id, head, &wal.Record{Key: key, Value: value})
}

func (l engineLog) ProposeRecord(topic, partition uint16, id uint64, rec *wal.Record) error {
	return l.e.shardOf(topic, partition).submitMessage(partitionStream(topic, partition), id, nil, rec)
}

// Flush runs on the thread of the coordinator or of a delivery loop; one that was lent to them sees to the shards by itself.
func (l engineLog) Flush() {
	for journal := range l.e.shards {
		l.FlushJournal(journal)
	}
}

// FlushJournal implements coord.JournalLog.
func (l engineLog) FlushJournal(journal int) {
	if s := l.e.shards[journal]; l.e.coord.Streaming() {
		s.inbox.Nudge()
	} else if s.lend() {
		l.e.coord.NudgeJournal(journal)
	}
}

// engineStore gives the coordinator the stores.
type engineStore struct{ e *Engine }

func (s engineStore) Read(journal int, req *wal.ReadRequest) {
	s.e.stores[journal].inbox.Push(storeMessage{kind: storeRead, read: req})
}

func (s engineStore) SaveSnapshot(journal int, kind wal.SnapshotKind, position uint64, data []byte) {
	s.e.stores[journal].inbox.Push(storeMessage{kind: storeSnapshot, snapshotKind: kind, position: position, epoch: wal.Epoch(s.e.epoch.Load()), data: data})
}

func (s engineStore) Expire(journal int, e *wal.Expiry) {
	s.e.stores[journal].inbox.Push(storeMessage{kind: storeExpire, expiry: e})
}

func (s engineStore) Trim(topic, partition uint16, first wal.Sequence) {
	l, inc := s.e.stores[s.e.place(topic, partition)], s.e.coord.Incarnation(topic)
	s.e.beginnings.raise(partitionStream(topic, partition), inc, first)
	l.do(func() { l.trim(partitionStream(topic, partition), inc, first) })
}

func (s engineStore) DropTopic(topic uint16) {
	for journal := range s.e.stores {
		s.DropIncarnation(journal, topic, s.e.coord.Incarnation(topic))
	}
}
