package engine

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/wal"
)

// coordReplayer passes the metadata and ledger snapshots and records that recovery finds in one journal to the
// coordinator.
type coordReplayer struct {
	coord   *coord.Coordinator
	journal int
}

func (h coordReplayer) Snapshot(kind wal.SnapshotKind, position uint64, data []byte) error {
	switch kind {
	case wal.SnapshotMetadata:
		return h.coord.RestoreMetadata(position, data)
	case wal.SnapshotCursors:
		return h.coord.RestoreLedger(h.journal, position, data)
	default:
		return fmt.Errorf("unknown snapshot kind %d", kind)
	}
}

func (h coordReplayer) Record(s wal.StreamID, r *wal.Record, _ bool) error {
	switch s.Kind {
	case wal.Metadata:
		return h.coord.ReplayMetadata(r)
	case wal.Ledger:
		return h.coord.ReplayLedger(h.journal, r)
	default:
		return fmt.Errorf("record has unknown stream kind %d", s.Kind)
	}
}

// recoverShards opens the journals in turn, and restores the shards and the coordinator from them.
func (e *Engine) recoverShards() (err error) {
	var recoveries []*wal.Recovery
	defer func() {
		if err == nil {
			return
		}
		for _, r := range recoveries { // release the rounds that have no other owner yet
			for _, round := range slices.Concat(r.Unwritten, r.Pending) {
				round.Release()
			}
		}
	}()
	var epoch wal.Epoch
	for i, s := range e.shards {
		r, err := s.Open(e.walOpenOptions(i), recordVersionGuard{coordReplayer{e.coord, i}})
		if err != nil {
			return err
		}
		recoveries = append(recoveries, r)
		epoch = max(epoch, r.Epoch)
		e.logRecoveryAndQuarantine(i, r)
	}
	if c := e.opts.member; c != nil {
		if err := e.checkRepairable(); err != nil && !c.Alone() {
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
		for id, last := range r.LastSequences {
			if id.Kind == wal.Messages {
				e.coord.SetBounds(id.Topic, id.Partition, r.FirstSequences[id], last)
			}
		}
		for id, first := range r.FirstStored {
			e.coord.SetFirstStored(id.Topic, id.Partition, first)
		}
		e.shards[i].InitFromRecovery(epoch, r)
		if e.opts.member != nil && r.DedupLost != nil && recoveries[0].Metadata != nil {
			e.shards[i].WithholdDedupSnapshots()
		}
		for _, q := range r.Quarantined {
			e.coord.SetDamaged(q.Stream.Topic, q.Stream.Partition)
		}
	}
	e.coord.Epoch(epoch)
	// If messages use a topic id that the metadata has not assigned, the metadata is older than the data and could
	// assign that id again. That is an error, except on a cluster node whose metadata may simply be lagging.
	if err := e.coord.CheckIDs(lastTopic); err != nil && !e.opts.member.metadataMayLag() {
		return err
	}
	for _, s := range e.shards {
		s.MarkDeletedTopics(e.coord.LastTopic())
	}
	if c := e.opts.member; c != nil {
		e.coord.SetUnapplied(recoveries[0].Pending, c.CatchupUnfinishedByLog)
	}
	for i, r := range recoveries {
		if r.JournalLost {
			e.coord.NoteMissingJournal(i)
		}
	}
	if recoveries[0].JournalLost {
		e.coord.SetJournalLost()
	}
	if err := e.checkForLostParcels(recoveries); err != nil {
		return err
	}
	if err := e.advanceToTrimPoints(recoveries); err != nil {
		return err
	}
	if c := e.opts.member; c != nil {
		for i, r := range recoveries {
			if err := e.shards[i].JoinCluster(
				c.Cluster, r, c.CatchupFloors[i], c.CatchupUnfinishedByLog[i], c.HistoryBytes,
			); err != nil {
				return err
			}
		}
		e.restoreUnwrittenRounds(recoveries)
		return nil // the coordinator finishes its recovery only when this node starts to lead
	}
	if err := e.persistFeatureLevel(e.coord.FeatureLevel()); err != nil {
		return err
	}
	if err := e.coord.Recovered(); err != nil {
		return err
	}
	e.restoreUnwrittenRounds(recoveries)
	return nil
}

// checkForLostParcels makes the coordinator look for parcels that should exist but are missing. Parcels can be missing
// despite intact journals if a catch-up has delivered its snapshots, but not yet the rounds that hold the parcels. Such
// a node lacks committed data, so the result is an error if it is about to become a single-node cluster.
func (e *Engine) checkForLostParcels(recoveries []*wal.Recovery) error {
	var pending []*wal.Round
	intact := true
	for _, r := range recoveries {
		pending, intact = append(pending, r.Pending...), intact && !r.JournalLost
	}
	if lost := e.coord.FindLostParcels(pending); lost && intact && e.opts.member != nil &&
		e.opts.member.BecomingSingleNode {
		return ErrSurvivorIncomplete
	}
	return nil
}

// advanceToTrimPoints handles partitions that end before their trim point, the first sequence that retention has kept.
// That happens if the journal with their last records was lost or never replicated. Each such partition continues at
// its trim point, because new messages with lower sequences would count as trimmed. A node with peers skips this,
// because it learns from them where the partitions end.
func (e *Engine) advanceToTrimPoints(recoveries []*wal.Recovery) error {
	if c := e.opts.member; c != nil && !c.Alone() {
		return nil
	}
	var errs []error
	e.coord.EachTrimmed(func(topic, partition uint16, first wal.Sequence) {
		// A purge can end inside a batch, where no partition can continue. If a pending round holds the records around
		// the trim point, its commit takes the partition there.
		if hasEntryAround(recoveries[e.shardIndex(topic, partition)].Pending, partitionStream(topic, partition), first) {
			return
		}
		raised, err := e.shardOf(topic, partition).RaiseNextSequence(topic, partition, first,
			e.coord.Salvageable(topic, partition))
		if raised {
			e.coord.SetBounds(topic, partition, first, first-1)
		}
		errs = append(errs, err)
	})
	return errors.Join(errs...)
}

// hasEntryAround reports whether one entry of the rounds holds both seq and the sequence before it.
func hasEntryAround(rounds []*wal.Round, id wal.StreamID, seq wal.Sequence) bool {
	for _, r := range rounds {
		for i := range r.Entries {
			if entry := &r.Entries[i]; entry.Stream == id && entry.First < seq && seq <= entry.Last() {
				return true
			}
		}
	}
	return false
}

// restoreUnwrittenRounds gives the coordinator the committed rounds that recovery could not write to segments because
// the disk is full. Consumers then read them from memory.
func (e *Engine) restoreUnwrittenRounds(recoveries []*wal.Recovery) {
	for i, r := range recoveries {
		if len(r.Unwritten) == 0 {
			continue
		}
		e.log.Warn("the disk is full; publishes are refused until space is freed, and reads continue",
			logevent.StartedWithFullDisk.Attr(), "journal", i, "dir", e.opts.ShardDir(i))
		for _, round := range r.Unwritten {
			e.coord.RestoreTail(i, round)
		}
		r.Unwritten = nil
	}
}

// logRecoveryAndQuarantine logs what a journal's recovery found, and records what is quarantined.
func (e *Engine) logRecoveryAndQuarantine(journal int, r *wal.Recovery) {
	log := e.log.With("journal", journal)
	log.Info("recovered", logevent.JournalRecovered.Attr(), "epoch", r.Epoch, "rounds", r.Rounds, "bytes", r.Bytes,
		"took", r.Duration)
	if r.Torn != nil {
		log.Info("truncated an incomplete write at the end of the journal", logevent.TornWriteTruncated.Attr(),
			"what", r.Torn)
	}
	if r.DedupLost != nil {
		e.dedupRecoveryErr = r.DedupLost
		log.Warn("producer deduplication state is incomplete; "+
			"a resent publish from before the crash may be stored twice",
			logevent.DedupIncomplete.Attr(), "err", r.DedupLost)
	}
	if c := e.opts.member; c != nil && (r.Metadata != nil || len(r.Quarantined) > 0) {
		c.OnLogDamaged(journal)
	}
	if r.Metadata != nil {
		e.coord.Quarantine(r.Metadata.Cause)
		e.addQuarantined(*r.Metadata)
	}
	e.addQuarantined(r.Quarantined...)
	for _, q := range r.Quarantined {
		log.Error("quarantined data is unavailable until it is repaired", logevent.StartedWithQuarantine.Attr(),
			"stream", q.Stream, "path", q.Path, "report", q.Report, "cause", q.Cause)
	}
}

func (e *Engine) walOpenOptions(i int) wal.OpenOptions {
	dir := e.opts.ShardDir(i)
	o := wal.OpenOptions{
		Journal: wal.JournalOptions{
			Dir: filepath.Join(dir, journalDirName, fmt.Sprint(i)), ID: i,
			MaxRoundBytes: e.opts.MaxRoundBytes, MaxInFlight: e.opts.JournalQueueDepth,
			FileBytes: e.opts.JournalFileBytes, MinFiles: e.opts.JournalMinFiles, MaxFiles: e.opts.JournalMaxFiles,
			Pool: e.shardBufferPools[i], Logger: e.log.With("journal", i),
		},
		Store: wal.StoreOptions{
			Dir: dir, Journal: i, SegmentMaxBytes: e.opts.SegmentMaxBytes,
			WriteOutMost: e.opts.MemoryBytes / 4,
			SweepMost:    e.opts.MaxJournalBytes() / 2,
			Pool:         e.shardBufferPools[i], Logger: e.log.With("journal", i), Wall: e.wallMs,
			MaxOpenFiles: e.openFilesPerStore(),
			ScrubBytes:   e.opts.ScrubBytes, ScrubAfter: e.opts.ScrubAfter, ScrubEvery: e.opts.ScrubEvery,
			Budgets:  e.backgroundIOBudgets[i],
			Work:     &e.opts.Latency.Shard(i).Work,
			FindGaps: true, ScrubJournal: true, Renew: func(kind wal.SnapshotKind) { e.coord.Renew(i, kind) },
		},
		Now: e.now,
	}
	if total := e.opts.MaxOpenFiles; total != 0 {
		o.Store.FileLimit = max(total/len(e.shards), minOpenFilesPerStore)
	}
	// A simulated device may not support paced removal.
	o.Store.PaceRemovals, o.Store.TinyTrash = e.opts.OpenDevice == nil || e.opts.TinyTrash, e.opts.TinyTrash
	if e.opts.TinySlices {
		o.Store.SliceFiles = 1
	}
	e.opts.configureRunFiles(&o)
	if e.opts.OpenDevice == nil || e.opts.FileLender != nil {
		o.Store.MaxFileRanges, o.Store.Lender = maxSendfileDescriptors, e.opts.FileLender
	}
	if o.Store.ScrubBytes == 0 {
		o.Store.ScrubBytes = -1
	}
	if c := e.opts.member; c != nil {
		o.Replicated, o.Alone, o.Suspect, o.Made, o.Journal.Random =
			true, c.Alone(), c.MarkSuspect, c.OpenedBefore, c.RandomJournalKey
	}
	return o
}

// openFilesPerStore returns how many idle file descriptors each store may keep open.
func (e *Engine) openFilesPerStore() int {
	if e.opts.MaxOpenFiles == 0 {
		return wal.DefaultMaxOpenFiles
	}
	return min(max(e.opts.MaxOpenFiles/len(e.shards), minOpenFilesPerStore), wal.DefaultMaxOpenFiles)
}
