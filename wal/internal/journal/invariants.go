package journal

import "github.com/mortarmq/mortarmq/internal/invariant"

// assertWritable checks the journal before the next round is sealed and a write of padded bytes is queued for it.
func (j *Journal) assertWritable(padded int64) {
	// Recovery stops at a gap in the numbers, and would drop everything after it.
	if uint64(j.nextRound) != uint64(j.flushedRound)+uint64(j.unflushed.Len())+1 {
		invariant.Fail("journal.rounds_contiguous", "journal", j.opts.ID, "round", j.nextRound, "flushed", j.flushedRound,
			"unflushed", j.unflushed.Len())
	}
	// The round's header stores both numbers, and recovery trusts them.
	if j.committedRound > j.flushedRound {
		invariant.Fail("journal.committed_is_flushed", "journal", j.opts.ID, "committed", j.committedRound,
			"flushed", j.flushedRound)
	}
	if j.writeOffset < FileHeaderLen || j.writeOffset+padded > j.currentFile.Size {
		invariant.Fail("journal.write_within_file", "file", j.currentFile.path, "offset", j.writeOffset, "bytes", padded,
			"size", j.currentFile.Size)
	}
}

// assertReusable checks that recovery needs nothing in f, which is about to be overwritten. A file that has not been
// filled since the start has no last round.
func (j *Journal) assertReusable(f *File) {
	if f.lastRound > j.trimmedUpTo {
		invariant.Fail("journal.reuse_below_checkpoint", "file", f.path, "last_round", f.lastRound,
			"checkpoint", j.trimmedUpTo)
	}
	if f.lastRound != 0 && f.lastRound >= j.flushedRound {
		invariant.Fail("journal.newest_round_kept", "file", f.path, "last_round", f.lastRound, "flushed", j.flushedRound)
	}
}

// assertDurable checks that r, which has just left j.unflushed, may be reported as durable.
func (j *Journal) assertDurable(r *Round) {
	if r.Number != j.flushedRound+1 {
		invariant.Fail("journal.flushed_in_order", "journal", j.opts.ID, "round", r.Number, "flushed", j.flushedRound)
	}
	// The queued rounds are the newest, so r was one of them if they outnumber those that are left.
	if j.unsubmittedRounds > j.unflushed.Len() {
		invariant.Fail("journal.flushed_was_written", "journal", j.opts.ID, "round", r.Number, "queued", j.unsubmittedRounds,
			"unflushed", j.unflushed.Len())
	}
}
