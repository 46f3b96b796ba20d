package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal"
)

// sharedDiskName is the workload of sharedDisk's samples.
const sharedDiskName = "disk-3"

// sharedDisk measures how many messages a second the device takes from three nodes that share it, without any broker. The other limits
// overwrite one file; half of what nodes write goes to new blocks, which may cost twice as much.
func sharedDisk(ctx context.Context, r *runner, s *Sample) error {
	return nodesDisk(ctx, r, s, 3, pipelineWindow, wal.RecordSize(0, s.Size))
}

// batchDisk is the disk's limit for the batch workloads: the bare payload, with one flush per window.
func batchDisk(nodes int) func(context.Context, *runner, *Sample) error {
	return func(ctx context.Context, r *runner, s *Sample) error {
		return nodesDisk(ctx, r, s, nodes, batchWindow, s.Size)
	}
}

func nodesDisk(ctx context.Context, r *runner, s *Sample, nodes, window, messageBytes int) error {
	dir := filepath.Join(r.dir, "limits")
	if err := os.Mkdir(dir, 0o750); err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	free, err := freeBytes(dir)
	if err != nil {
		return err
	}
	l, err := sharedWrite(dir, nodes, r.cfg.limitFileBytes, window*messageBytes, func(took time.Duration, stored int64) bool {
		return took < r.cfg.Duration/2 && stored < free/2 && ctx.Err() == nil
	})
	if err != nil {
		return err
	}
	s.setLimit(l)
	s.MsgsPerSec *= float64(window)
	return nil
}

// sharedWrite writes rounds of so many bytes while more says so, one write at a time: each to a zeroed journal file per node in dir, and as much
// to a growing segment per node, by whole MiB. The device's cache is flushed once a round, which is less than three processes can do.
func sharedWrite(dir string, nodes int, journalBytes int64, round int, more func(took time.Duration, stored int64) bool) (*diskLimit, error) {
	slab := ring.NewPool(ring.MaxSlab).Get(bandwidthBlock)
	if slab == nil {
		return nil, errors.New("no memory for the write buffer")
	}
	defer slab.Release()
	buf := slab.Bytes()[:bandwidthBlock]
	copy(buf, randomBytes(1, len(buf)))
	var journals, segments replicas
	defer journals.close()
	defer segments.close()
	if err := errors.Join(journals.open(dir, "journal", nodes, journalBytes), segments.open(dir, "segment", nodes, 0)); err != nil {
		return nil, err
	}
	h := newHist()
	padded := (round + directAlign - 1) / directAlign * directAlign
	began, owed := now(), 0
	for h.TotalCount() == 0 || more(time.Duration(now()-began), segments.wrote) {
		t := now()
		for left := padded; left > 0; left -= len(buf) {
			journals.write(buf[:min(left, len(buf))])
		}
		for owed += round; owed >= len(buf); owed -= len(buf) {
			segments.write(buf)
		}
		if err := errors.Join(journals.err, segments.err, unix.Fdatasync(journals.fds[0])); err != nil {
			return nil, fmt.Errorf("writing to %s: %w", dir, err)
		}
		record(h, now()-t)
	}
	elapsed := float64(now()-began) / 1e9
	return &diskLimit{
		Tool: "pwrite", Block: padded, Latency: *quantiles(h),
		PerSec: float64(h.TotalCount()) / elapsed, MBps: float64(journals.wrote+segments.wrote) / elapsed / 1e6,
	}, nil
}

// replicas are files that get the same direct writes. The first error is kept.
type replicas struct {
	fds []int
	// size is where writes restart; 0: the files grow.
	size, off, wrote int64
	err              error
}

func (r *replicas) open(dir, name string, nodes int, size int64) error {
	r.size = size
	for node := range nodes {
		path := filepath.Join(dir, fmt.Sprint(name, node))
		if size > 0 {
			if err := prepareZeroed(path, size); err != nil {
				return err
			}
		}
		fd, err := unix.Open(path, unix.O_CREAT|unix.O_WRONLY|unix.O_DIRECT|unix.O_CLOEXEC, 0o640)
		if err != nil {
			return fmt.Errorf("open %s for direct writes: %w", path, err)
		}
		r.fds = append(r.fds, fd)
		_ = unix.Fadvise(fd, 0, 0, unix.FADV_DONTNEED) // or the first writes take the zeros out of the page cache
	}
	return nil
}

func (r *replicas) write(b []byte) {
	if r.size > 0 && r.off+int64(len(b)) > r.size {
		r.off = 0
	}
	for _, fd := range r.fds {
		if n, err := unix.Pwrite(fd, b, r.off); n != len(b) {
			r.err = cmp.Or(r.err, err, io.ErrShortWrite)
		}
		r.wrote += int64(len(b))
	}
	r.off += int64(len(b))
}

func (r *replicas) close() {
	for _, fd := range r.fds {
		_ = unix.Close(fd) // nobody reads them
	}
}
