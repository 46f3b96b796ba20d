package journal

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// copyChunkBytes is how much is copied at once.
const copyChunkBytes = 256 << 10

// extent is a range of bytes in a file.
type extent struct{ from, to int64 }

// roundQuarantine saves the intact rounds that follow a corrupt one, before the journal overwrites them. No other node
// may have them any more. They go to sparse copies of their files, in a subdirectory that only an operator removes.
type roundQuarantine struct {
	recovery *recoverer
	dir      string
}

// quarantineLaterRounds saves the intact rounds after the tail. It can be repeated after a crash, and leaves finished
// copies alone.
func quarantineLaterRounds(rc *recoverer) error {
	name := fmt.Sprintf("quarantine-%d-%d", rc.tail.epoch, rc.tail.number+1)
	k := roundQuarantine{rc, filepath.Join(rc.opts.Dir, name)}
	kept := false
	for _, f := range rc.files {
		rounds, err := k.laterRounds(f)
		if err == nil && len(rounds) > 0 {
			kept, err = true, k.copyFile(f, append(rounds, extent{0, FileHeaderLen}))
		}
		if err != nil {
			return fmt.Errorf("save the rounds after a corrupt one in %s, which needs free space: %w", k.dir, err)
		}
	}
	if !kept {
		return nil
	}
	if err := k.linkRunFiles(); err != nil {
		return err
	}
	rc.opts.Logger.Warn("saved the journal's rounds that follow a corrupt one", logevent.JournalRoundsKept.Attr(),
		"dir", k.dir)
	_, err := rc.io.Run(ring.Op{Kind: ring.SyncDir, Path: k.dir})
	return err
}

// laterRounds returns where a file has intact rounds beyond the chain's end and the checkpoint.
func (k roundQuarantine) laterRounds(f *File) (rounds []extent, err error) {
	rc := k.recovery
	for off := int64(FileHeaderLen); off+ring.BlockSize <= f.Size; {
		v, err := rc.reader.readAt(f, off)
		if err != nil {
			return nil, err
		}
		if v.invalidReason != nil {
			off += ring.BlockSize
			continue
		}
		end := off + int64(format.BlockAlign(v.Size))
		switch n := len(rounds); {
		case v.Number <= max(rc.tail.number, rc.From) || v.Epoch < rc.tail.epoch:
		case n > 0 && rounds[n-1].to == off:
			rounds[n-1].to = end
		default:
			rounds = append(rounds, extent{off, end})
		}
		off = end
	}
	return rounds, nil
}

func (k roundQuarantine) copyFile(f *File, parts []extent) error {
	io, path := k.recovery.io, filepath.Join(k.dir, filepath.Base(f.path))
	if err := diskio.MakeDir(io, k.dir); err != nil {
		return err
	}
	// Keep a copy from an earlier attempt. It is complete, because it was renamed only after its flush.
	if _, err := io.Run(ring.Op{Kind: ring.Stat, Path: path}); !diskio.NotExist(err) {
		return err
	}
	tmp := path + format.TmpSuffix
	op, err := io.Run(ring.Op{Kind: ring.Open, Path: tmp, Flags: ring.Create})
	if err != nil {
		return err
	}
	fd := op.FD
	err = k.copyParts(f, fd, parts)
	_, closeErr := io.Run(ring.Op{Kind: ring.Close, FD: fd})
	if err = errors.Join(err, closeErr); err != nil {
		_, _ = io.Run(ring.Op{Kind: ring.Remove, Path: tmp}) // best effort, to free the space
		return err
	}
	_, err = io.Run(ring.Op{Kind: ring.Rename, Path: tmp, Path2: path})
	return err
}

// copyParts copies parts of f to the same offsets of fd, durably.
func (k roundQuarantine) copyParts(f *File, fd int, parts []extent) error {
	io := k.recovery.io
	slab := k.recovery.opts.Pool.Get(copyChunkBytes)
	if slab == nil {
		return format.ErrNoMemory
	}
	defer slab.Release()
	for _, p := range parts {
		for off := p.from; off < p.to; off += copyChunkBytes {
			b := slab.Bytes()[:min(copyChunkBytes, p.to-off)]
			if _, err := io.Run(ring.Op{Kind: ring.Read, FD: f.fd, Off: off, Buf: b}); err != nil {
				return err
			}
			if _, err := io.Run(ring.Op{Kind: ring.Write, FD: fd, Off: off, Buf: b}); err != nil {
				return err
			}
		}
	}
	if _, err := io.Run(ring.Op{Kind: ring.Truncate, FD: fd, Size: f.Size}); err != nil {
		return err
	}
	_, err := io.Run(ring.Op{Kind: ring.Sync, FD: fd})
	return err
}

// linkRunFiles saves the run files too, because they may hold records of the saved rounds. It copies them if the file
// system has no hard links.
func (k roundQuarantine) linkRunFiles() error {
	for _, f := range k.recovery.runReader.sortedFiles() {
		_, err := k.recovery.io.Run(ring.Op{Kind: ring.Link, Path: f.Path, Path2: filepath.Join(k.dir, filepath.Base(f.Path))})
		if diskio.NoLinks(err) {
			err = k.copyRunFile(f.Path)
		}
		if err != nil && !errors.Is(err, fs.ErrExist) {
			return fmt.Errorf("save a run file in %s: %w", k.dir, err)
		}
	}
	return nil
}

func (k roundQuarantine) copyRunFile(path string) error {
	io := k.recovery.io
	op, err := io.Run(ring.Op{Kind: ring.Open, Path: path, Flags: ring.ReadOnly})
	if err != nil {
		return err
	}
	f := &File{path: path, fd: op.FD}
	if op, err = io.Run(ring.Op{Kind: ring.Stat, FD: f.fd}); err == nil {
		f.Size = op.Size
		err = k.copyFile(f, []extent{{0, f.Size}})
	}
	_, closeErr := io.Run(ring.Op{Kind: ring.Close, FD: f.fd})
	return errors.Join(err, closeErr)
}
