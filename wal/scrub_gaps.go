package wal

import (
	"errors"

	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// gapScrub looks for missing segments before and after a segment that recovery found. Recovery opens only each
// partition's newest segment, and a full pass may take days. This job reads only the index and the last records, and
// leaves other damage to the pass.
type gapScrub struct {
	logScrub
	// startKnown is set if recovery knew the partition's first sequence, because it did not have to scan.
	startKnown bool
}

// gapJobs returns the jobs for a store that was just recovered.
func gapJobs(s *Store, startsKnown bool) (jobs []scrubJob) {
	for _, st := range s.streamList {
		for i, seg := range st.segs {
			if st.id.Kind == Messages && (seg != st.active || (i == 0 && seg.base > st.first)) {
				jobs = append(jobs, &gapScrub{logScrub{s: s, seg: seg}, startsKnown})
			}
		}
	}
	return jobs
}

func (j *gapScrub) prepare(then func(string, error)) {
	seg, st := j.seg, j.seg.st
	j.findExpectedEnd()
	if err := j.checkStart(); err != nil && j.startKnown {
		then(j.path, err)
		return
	}
	j.s.readSmallFile(st.indexPath(seg.base), maxIndexFileBytes, func(b []byte, _ error) {
		if x, err := format.DecodeIndex(b, st.id, seg.base); err == nil { // otherwise the whole segment is read
			j.index = &format.SegIndex{Entries: x.Entries, Covered: x.Covered}
		}
		then(j.path, nil)
	})
}

func (j *gapScrub) nextRange(size int64) (from, to int64) {
	if j.end == 0 && j.index.Covered == size {
		j.bytesRead = size
		j.useIndex(j.index)
	}
	return j.logScrub.nextRange(size)
}

func (j *gapScrub) verify(b []byte, from int64) (int64, error) {
	_, err := j.check(b, from)
	return 0, err
}

func (j *gapScrub) onReadError(_, _ int64, _ uint64, err error, then func(bool, error)) {
	then(false, err)
}

func (j *gapScrub) onFailure(err error) error {
	if missing := (*missingRecordsError)(nil); !errors.As(err, &missing) {
		return nil
	}
	return j.logScrub.onFailure(err)
}
