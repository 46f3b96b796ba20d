package sim

import (
	"context"
	"errors"
	"log/slog"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/wal"
)

// Situations beside the faults that a run is worth little without, see Required.
const (
	tailAtFailover     = "uncommitted tail at failover"
	oldEpochSent       = "old-epoch round re-replicated"
	tailCut            = "uncommitted tail cut"
	suspectEnd         = "suspect journal tail"
	learner            = "learner"
	duplicateInFlight  = "duplicate before commit"
	forcedRevoke       = "forced REVOKE"
	crashAroundLetter  = "crash around a dead letter"
	deadLetter         = "dead letter"
	journalRecycled    = "recycled journal file"
	snapshotInstalled  = "snapshot install"
	bulkCatchup        = "catch-up in bulk"
	dataSetAside       = "data set aside"
	operatorSetAside   = "data set aside by an operator"
	damagedFiles       = "damaged files rebuilt"
	duplicateAnswered  = "duplicate recognised"
	metadataQuarantine = "metadata quarantined"
	flushedCompared    = "FLUSHED compared with the disk"
	topicDeleted       = "topic deleted"
	delayedMessage     = "delayed message"
	messagesRemoved    = "messages removed by retention"
	versionChanged     = "node restarts with another version"
	upgradeFinalized   = "upgrade finalized"
	idsRecycled        = "topic ids recycled"
	staleTopicID       = "stale topic id refused"
	smallDisk          = "small disk"
	waitsForRoom       = "follower paused by a full disk"
	neededForMajority  = "full disk needed for the quorum"
	littleTaken        = "small catch-up on a full disk"
	majorityFull       = "no majority with free space"
	handedOver         = "full leader transfers leadership"
	leaderTransferred  = "planned leader transfer"
	duplicateBatch     = "resent batch recognised"
	compressedBatch    = "compressed batch stored"
	rangesAcked        = "ACK_RANGES confirmed"
	fetchInsideBatch   = "FETCH from inside a batch"
	tornWrite          = "torn write"
	figuresCompared    = "counters of leaders compared"
	roundHeld          = "ACKs held for a publish"
	visibleCompared    = "visible message checked on disk"
)

// situations maps log events to the situations that they show.
var situations = map[logevent.ID]string{
	logevent.UncommittedTail:         tailAtFailover,
	logevent.OldRoundResent:          oldEpochSent,
	logevent.TailTruncated:           tailCut,
	logevent.ReplicaSuspect:          suspectEnd,
	logevent.DuplicateInFlight:       duplicateInFlight,
	logevent.RoundHeld:               roundHeld,
	logevent.AheadOfDisk:             aheadOfDisk,
	logevent.SlowLeaderTransfers:     slowLeaderLeft,
	logevent.WritebackSpread:         writebackSpread,
	logevent.RunFileLinked:           runFileLinked,
	logevent.JournalRecycled:         journalRecycled,
	logevent.SnapshotInstalled:       snapshotInstalled,
	logevent.CatchupStarted:          bulkCatchup,
	logevent.DataSetAside:            dataSetAside,
	logevent.RepairStarted:           damagedFiles,
	logevent.MetadataQuarantined:     metadataQuarantine,
	logevent.FollowerDiskFull:        waitsForRoom,
	logevent.FullDiskNeededForQuorum: neededForMajority,
	logevent.FullDiskSmallCatchup:    littleTaken,
	logevent.MajorityDiskFull:        majorityFull,
	logevent.FullLeaderTransfers:     handedOver,
	logevent.LeaderTransfers:         leaderTransferred,
	logevent.KeyIndexUnusable:        keyIndexRebuilt,
	logevent.IDsRecycled:             idsRecycled,
	logevent.RetentionRemoved:        messagesRemoved,
	logevent.DeadLetterStarted:       deadLetter,
	logevent.TxDeadLetterResumed:     txLotResumed,
	logevent.KafkaTxTimedOut:         kafkaTimedOut,
	logevent.ScrubFinished:           scrubFinished,
	logevent.ScrubFoundCorruption:    scrubFound,
}

// damageFound are what a node says only if its disk holds something else than was written to it, or has lost it.
var damageFound = map[logevent.ID]bool{
	logevent.ReplicaSuspect:       true,
	logevent.DataSetAside:         true,
	logevent.RepairStarted:        true,
	logevent.MetadataQuarantined:  true,
	logevent.Quarantined:          true,
	logevent.ScrubFoundCorruption: true,
	logevent.LedgerInconsistent:   true,
	logevent.MessagesLost:         true,
	logevent.StoreFailed:          true, // only with wal.ErrCorrupt: a failed flush logs it too
}

// requiredSituations are those of Required.
var requiredSituations = []string{
	tailAtFailover, oldEpochSent, suspectEnd, learner, duplicateInFlight, forcedRevoke, crashAroundLetter, journalRecycled, snapshotInstalled,
	smallDisk, waitsForRoom, neededForMajority, majorityFull, handedOver, messageDoubled, messageOvertakes, tornWrite,
	duplicateBatch, compressedBatch, rangesAcked, roundHeld, fetchInsideBatch, floodAcknowledged,
	partitionsAdded, purgedInsideBatch, purgeMovedBack, cutAfterGrowth,
	searchedByIndex, searchedStale, keyIndexRebuilt, tracedDeadLetter,
	flushedCompared, visibleCompared, figuresCompared, topicDeleted, messagesRemoved, delayedMessage, versionChanged,
	upgradeFinalized, idsRecycled, staleTopicID, timerSpans, timerStored,
	survivorsRead, tombstoneDropped, survivorsGrouped, survivorsPurged, survivorsSparse,
	leasesShared, messagesSkipped, groupPaused, suspectDelivered, messageReleased,
	keyFollowed, keyOutlasted, oldSkipped, redrivenForSome,
	passedSuspects, culpritAlone, resequenced,
	txCommitted, txChecked, txContradicted, txLettered, txLotResumed,
	runFileLinked, crashWithRuns, aheadOfDisk, crashWhileAhead, slowLeaderLeft,
	followerFetch, referredDelivery, detachedDelivery, fileDelivery, followerFile,
	discardAudited, replacedByCopy, delayedInParcel, fullDuringCompaction, damagedEverywhere, continuedAlone,
	aloneWithoutJournal, scrubFinished, scrubFound, previousLevelKept,
	writeOutlivedProcess, startedBeforeWrite, fileShrunk, snapshotCompared, removalCompared, readAfterOK,
	writebackSpread,
}

// observer reads what a node logs.
type observer struct {
	h    *host
	life int
	out  slog.Handler
}

// Enabled implements slog.Handler.
func (o *observer) Enabled(context.Context, slog.Level) bool { return true }

// Handle implements slog.Handler.
func (o *observer) Handle(ctx context.Context, r slog.Record) error {
	h, id := o.h, logevent.Of(r)
	if what := situations[id]; what != "" {
		h.w.count(what)
	}
	// A node that lagged and continues alone may report messages that it never had; survivor checks those that it had.
	if damageFound[id] && !h.victim && (id != logevent.MessagesLost || !h.alone) {
		if cause := causeOf(r); id != logevent.StoreFailed || errors.Is(cause, wal.ErrCorrupt) {
			h.w.fail("node %d, whose disk is intact, reports: %s: %v", h.id, r.Message, cause)
		}
	}
	h.checkExpiry(id, r)
	if o.life == h.life {
		h.said[id] = true
		if id == logevent.JournalRecovered {
			h.fileOrder = fileOrderCheck{h: h} // the engine was reopened, so the node no longer leads
		}
		if h.w.triggers[id] != nil {
			h.w.triggers[id](h)
		}
		switch id {
		case logevent.DeadLetterStarted:
			h.letters++
			h.letterAt = h.w.now
		case logevent.DeadLetterFinished:
			h.letters--
		case logevent.JournalRecycled:
			h.deletions.due = true
		case logevent.LevelFinalized:
			r.Attrs(func(a slog.Attr) bool {
				if a.Key == "feature_level" {
					h.w.checkLevelPersisted(h, uint16(a.Value.Uint64()))
				}
				return true
			})
		case logevent.NodeDiskFailed:
			h.broken = true
		}
	}
	if r.Level >= slog.LevelError || id == logevent.CatchupStarted || id == logevent.FollowerDiskFull {
		h.w.note("node %d says: %s", h.id, r.Message)
	}
	if o.out != nil {
		return o.out.Handle(ctx, r)
	}
	return nil
}

// causeOf returns the error that a line of a log tells of, nil if there is none.
func causeOf(r slog.Record) (cause error) {
	r.Attrs(func(a slog.Attr) bool {
		if err, ok := a.Value.Any().(error); ok && a.Key == "err" {
			cause = err
		}
		return true
	})
	return cause
}

// WithAttrs implements slog.Handler.
func (o *observer) WithAttrs(attrs []slog.Attr) slog.Handler {
	if o.out == nil {
		return o
	}
	return &observer{h: o.h, life: o.life, out: o.out.WithAttrs(attrs)}
}

// WithGroup implements slog.Handler.
func (o *observer) WithGroup(name string) slog.Handler {
	if o.out == nil {
		return o
	}
	return &observer{h: o.h, life: o.life, out: o.out.WithGroup(name)}
}
