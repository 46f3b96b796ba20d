package wal

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// tailKeeper keeps what segments hold beyond the checkpoint when the journal has lost rounds. Recovery normally
// truncates those bytes and rewrites them from the journal, but here they may be the only intact copy of those rounds.
type tailKeeper struct {
	s  *Store
	io *diskio.Blocking
}

// suspectHook returns a function that calls OpenOptions.Suspect and then runs a tailKeeper on each partition. It
// returns nil if that option is nil.
func (o *recoverer) suspectHook() func(error) error {
	if o.o.Suspect == nil {
		return nil
	}
	return func(reason error) error {
		if err := o.o.Suspect(reason); err != nil {
			return err
		}
		for _, st := range o.s.streamList {
			if err := (tailKeeper{o.s, o.io}).keepPartition(st); err != nil {
				return fmt.Errorf("keep the newest records of %v, which needs free space: %w", st.id, err)
			}
		}
		return nil
	}
}

func (k tailKeeper) keepPartition(st *stream) error {
	if st.id.Kind != Messages {
		return nil
	}
	if st.needsTruncate && st.active != nil {
		if err := k.keep(st, st.path(st.active), st.truncateAt, st.nextSequenceToWrite); err != nil {
			return err
		}
	}
	for _, base := range st.staleBases {
		if base < st.first {
			continue
		}
		if err := k.keep(st, st.path(newSegment(st, base)), format.SegmentHeaderLen, base); err != nil {
			return err
		}
	}
	return nil
}

// keep copies a segment from the record first, at off, to a kept segment. The copy gets no index, so ReadKept ignores
// it: these bytes may never have been flushed.
func (k tailKeeper) keep(st *stream, path string, off int64, first Sequence) error {
	op, err := k.io.Run(ring.Op{Kind: ring.Stat, Path: path})
	if err != nil || op.Size <= off {
		return err
	}
	// The file's size serves as the serial number, so a repeated start finds the copy that an interrupted one made.
	f, dir, size := &keptFile{id: st.id, first: first}, filepath.Dir(st.dir), op.Size
	f.pathStem = filepath.Join(dir, f.name(uint64(size)))
	kept := k.s.kept
	if !slices.ContainsFunc(kept.files, func(o *keptFile) bool { return o.pathStem == f.pathStem }) {
		to := f.pathStem + format.SegmentSuffix
		err := k.withFile(path, ring.ReadOnly, func(src int) error {
			return k.withFile(to+format.TmpSuffix, ring.Create, func(dst int) error { return k.copy(f, dst, src, off) })
		})
		if err == nil {
			_, err = k.io.Run(ring.Op{Kind: ring.Rename, Path: to + format.TmpSuffix, Path2: to})
		}
		if err != nil {
			_, _ = k.io.Run(ring.Op{Kind: ring.Remove, Path: to + format.TmpSuffix}) // only to free its space
			return err
		}
		kept.addIfKept(st.id.Topic, filepath.Base(to))
	}
	_, err = k.io.Run(ring.Op{Kind: ring.SyncDir, Path: dir})
	return err
}

func (k tailKeeper) withFile(path string, flags ring.OpenFlags, use func(fd int) error) error {
	op, err := k.io.Run(ring.Op{Kind: ring.Open, Path: path, Flags: flags})
	if err != nil {
		return err
	}
	fd := op.FD
	err = use(fd)
	_, closeErr := k.io.Run(ring.Op{Kind: ring.Close, FD: fd})
	return errors.Join(err, closeErr)
}

// copy writes a header for f and the bytes of src from off on, durably.
func (k tailKeeper) copy(f *keptFile, dst, src int, off int64) error {
	slab := k.s.o.Pool.Get(scanWindowBytes)
	if slab == nil {
		return ErrNoMemory
	}
	defer slab.Release()
	b := slab.Bytes()[:scanWindowBytes]
	format.PutSegmentHeader(b, &format.SegmentHeader{
		Stream: f.id, Journal: k.s.o.Journal, Base: f.first, CreatedMs: k.s.o.Wall(),
	})
	for at, n := int64(0), format.SegmentHeaderLen; n > 0; off += int64(n) {
		if _, err := k.io.Run(ring.Op{Kind: ring.Write, FD: dst, Off: at, Buf: b[:n]}); err != nil {
			return err
		}
		op, err := k.io.Run(ring.Op{Kind: ring.Read, FD: src, Off: off, Buf: b})
		if err != nil {
			return err
		}
		at, n = at+int64(n), op.N
	}
	_, err := k.io.Run(ring.Op{Kind: ring.Sync, FD: dst})
	return err
}
