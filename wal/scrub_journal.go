package wal

import (
	"errors"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/journal"
)

// journalScrub verifies a journal file; see journal.Scrub.
type journalScrub struct {
	stateScrub
	file *journal.Scrub
	upTo RoundNumber
}

// journalJobs returns the jobs for the files of j, which may be nil.
func journalJobs(s *Store, j *Journal) (jobs []scrubJob) {
	if j == nil {
		return nil
	}
	for _, file := range journal.Scrubs(j) {
		// After damage, the job asks for a cursor snapshot. The owner then appends a ledger record, so even an idle
		// journal writes a round and moves on to another file.
		jobs = append(jobs, &journalScrub{stateScrub{s: s, kind: SnapshotCursors}, file, s.checkpointedRound})
	}
	return jobs
}

func (j *journalScrub) current() bool { return j.file.Current() }

func (j *journalScrub) prepare(then func(string, error)) { then(j.file.Path(), nil) }

func (j *journalScrub) nextRange(int64) (from, to int64) { return j.file.Window(scrubReadBytes) }

func (j *journalScrub) verify(b []byte, _ int64) (int64, error) { return j.file.Verify(b, j.upTo) }

func (j *journalScrub) onFailure(err error) error {
	if errors.Is(err, ErrCorrupt) || mediaError(err) {
		j.file.Retire()
		if j.file.AtHeader() {
			j.rewriteHeader()
		}
	}
	return j.stateScrub.onFailure(err)
}

// rewriteHeader repairs the header of the journal file. It needs no coordination with the journal, which never writes
// that block again.
func (j *journalScrub) rewriteHeader() {
	s := j.s
	warn := func(err error) {
		s.log.Error("cannot repair a journal file's header; the next start may fail, check the disk",
			logevent.ScrubFoundCorruption.Attr(), "path", j.file.Path(), "err", err)
	}
	slab := s.o.Pool.Get(journal.FileHeaderLen)
	if slab == nil {
		warn(ErrNoMemory)
		return
	}
	header := slab.Bytes()[:journal.FileHeaderLen]
	j.file.PutHeader(header)
	end := func(err error) {
		slab.Release()
		if err != nil {
			warn(err)
		}
	}
	s.submit(ring.Op{Kind: ring.Open, Path: j.file.Path(), Flags: ring.Direct}, func(op *ring.Op) {
		if op.Err != nil {
			end(op.Err)
			return
		}
		s.submit(ring.Op{Kind: ring.WriteSync, FD: op.FD, Buf: header}, func(op *ring.Op) {
			end(op.Err)
			s.submit(ring.Op{Kind: ring.Close, FD: op.FD}, func(*ring.Op) {})
		})
	})
}
