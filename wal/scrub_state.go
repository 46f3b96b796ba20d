package wal

import (
	"errors"
	"hash/crc32"
	"path/filepath"
	"slices"

	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// stateJobs returns the jobs for the checkpoint table and the snapshots.
func stateJobs(s *Store) []scrubJob {
	// The table's job has the kind SnapshotDedup, because one sweep rewrites both that snapshot and the table.
	jobs := []scrubJob{&tableScrub{stateScrub: stateScrub{s: s, kind: SnapshotDedup}}}
	add := func(kind SnapshotKind, id format.SnapshotID) {
		if id.Position > 0 {
			jobs = append(jobs, &snapshotScrub{stateScrub: stateScrub{s: s, kind: kind}, id: id})
		}
	}
	add(SnapshotDedup, format.SnapshotID{Position: s.snaps.dedupPosition})
	add(SnapshotCursors, format.SnapshotID{Position: s.snaps.cursorsPosition})
	for _, id := range s.snaps.metadata {
		add(SnapshotMetadata, id)
	}
	return jobs
}

// stateScrub is the common part of the jobs whose file is rewritten from memory if it is damaged.
type stateScrub struct {
	s         *Store
	kind      SnapshotKind
	bytesRead int64
}

func (*stateScrub) onReadError(_, _ int64, _ uint64, err error, then func(bool, error)) {
	then(false, err)
}

func (j *stateScrub) onFailure(err error) error {
	if errors.Is(err, ErrCorrupt) || mediaError(err) {
		j.s.scrub.rewriter.start(j.kind)
	}
	return err
}

// snapshotScrub verifies a snapshot. A newer one replaces it by a rename, which does not disturb the open file.
type snapshotScrub struct {
	stateScrub
	id           format.SnapshotID
	size         int64
	wantCRC, crc uint32
}

func (j *snapshotScrub) current() bool {
	return j.kind != SnapshotMetadata || slices.Contains(j.s.snaps.metadata, j.id)
}

func (j *snapshotScrub) prepare(then func(string, error)) { then(j.s.snapshotPath(j.kind, j.id), nil) }

func (j *snapshotScrub) nextRange(size int64) (from, to int64) {
	j.size = max(size, format.SnapshotHeaderLen)
	return j.bytesRead, min(j.bytesRead+scrubReadBytes, j.size)
}

func (j *snapshotScrub) verify(b []byte, from int64) (int64, error) {
	if from > 0 {
		j.crc = crc32.Update(j.crc, format.Castagnoli, b)
	} else {
		h, err := format.DecodeSnapshotHeader(b, j.kind, j.size)
		if err != nil {
			return 0, err
		}
		j.wantCRC, j.crc = h.CRC, format.CRCWithout(b, format.SnapshotCRCOffset)
	}
	j.bytesRead += int64(len(b))
	if j.bytesRead == j.size && j.crc != j.wantCRC {
		return 0, &CorruptionError{Cause: &format.ChecksumError{Want: uint64(j.wantCRC), Got: uint64(j.crc)}}
	}
	return int64(len(b)), nil
}

// tableScrub verifies both slots of the checkpoint table. A checkpoint overwrites a slot in place, so it cancels the
// job.
type tableScrub struct {
	stateScrub
	generation uint64
}

func (j *tableScrub) current() bool {
	s := j.s
	// Until the first checkpoint, a slot may still be torn from a power cut.
	return s.purger.fullCheckpointCount > 0 && s.sweep.phase != sweepTable && !s.table.writingInterim &&
		(j.generation == 0 || j.generation == s.table.generation)
}

func (j *tableScrub) prepare(then func(string, error)) {
	j.generation = j.s.table.generation
	then(filepath.Join(j.s.journalDir, format.TableFile), nil)
}

func (j *tableScrub) nextRange(int64) (from, to int64) {
	slot := int64(j.s.table.slotBytes)
	return j.bytesRead, min(j.bytesRead+slot, 2*slot)
}

func (j *tableScrub) verify(b []byte, _ int64) (int64, error) {
	j.bytesRead += int64(len(b))
	_, written, err := format.DecodeTable(b, j.s.o.Journal)
	if err == nil && !written {
		err = &CorruptionError{Cause: format.ErrMagic}
	}
	return int64(len(b)), err
}

func (j *tableScrub) onFailure(err error) error {
	if errors.Is(err, errNoFile) || errors.Is(err, errTruncated) {
		j.s.table.slotBytes = 0 // no table fits, so the next one goes to a new file
	}
	return j.stateScrub.onFailure(err)
}
