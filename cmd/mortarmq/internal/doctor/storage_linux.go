package doctor

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
	"golang.org/x/sys/unix"
)

const (
	// The flush check overwrites flushCount blocks in turn.
	flushBlock = 4096
	flushCount = 200

	// longestLoad is how long all CPUs may be kept busy.
	longestLoad = 2 * time.Second

	slowMedianFlush = 2 * time.Millisecond
	slowestFlush    = 50 * time.Millisecond
	// slowestOther is the limit for measurement.other, which includes more work than one flush.
	slowestOther = time.Second
	// hungAfter is how long the flush check may exceed its duration.
	hungAfter = 30 * time.Second

	stallRemedy  = "Some flushes stall. Give the broker its own device, and check the volume's IOPS limit."
	deviceRemedy = "Check dmesg for device errors, and that the volume is attached."

	// minSpace holds one shard's initial journal and the reserve; wantedSpace holds them with the journal at its default maximum.
	minSpace    = 256 << 20
	wantedSpace = 5 << 30

	zfsMagic = 0x2fc12fc1
)

func checkStorage(ctx context.Context, dir string, d time.Duration, cpuLimited bool) []Finding {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return []Finding{{"file_system", Failed, fmt.Sprintf("cannot inspect %s: %v", dir, err), "Check the mount, and run doctor as the broker's user."}}
	}
	found := []Finding{judgeFileSystem(uint32(st.Type)), judgeSpace(st.Bavail * uint64(st.Bsize))}
	return append(found, unlessHung(d+hungAfter, func() []Finding {
		return slices.Concat(checkShardDevices(dir),
			checkShardDirectories(dir), checkFlushes(ctx, dir, d, cpuLimited), []Finding{checkFastPaths(dir)})
	})...)
}

// unlessHung abandons check after limit, because a write to a hung disk cannot be interrupted.
func unlessHung(limit time.Duration, check func() []Finding) []Finding {
	done := make(chan []Finding, 1)
	go func() { done <- check() }()
	select {
	case found := <-done:
		return found
	case <-time.After(limit):
		return []Finding{{"flush_latency", Failed, fmt.Sprintf("the disk is not responding; gave up after %v", limit),
			deviceRemedy + " This process may be unable to exit until the disk responds."}}
	}
}

func checkFlushes(ctx context.Context, dir string, d time.Duration, cpuLimited bool) []Finding {
	m, err := timeFlushes(ctx, dir, d)
	// A hypervisor's limit shows only when it is used up. A cgroup's is known, and using it up would stall a broker.
	if err == nil && !cpuLimited {
		err = m.provokePauses(ctx, dir, min(d/3, longestLoad))
	}
	if err != nil {
		return []Finding{judgeWriteError(err)}
	}
	return []Finding{judgeFlushes(m), judgePauses(m, cpuLimited)}
}

func judgeWriteError(err error) Finding {
	remedy := "Run doctor as the broker's user, who must be able to write to the directory."
	switch {
	case errors.Is(err, unix.ENOSPC), errors.Is(err, unix.EDQUOT):
		remedy = "Free space or inodes, or raise the user's disk quota."
	case errors.Is(err, unix.EROFS):
		remedy = "Mount the volume read-write. If it became read-only by itself, check dmesg for device errors."
	case errors.Is(err, unix.EIO):
		remedy = deviceRemedy
	}
	return Finding{"flush_latency", Failed, err.Error(), remedy}
}

func judgeFileSystem(magic uint32) Finding {
	const check, remedy = "file_system", "Put data_dir on ext4 or XFS on a local disk or a block volume."
	switch magic {
	case unix.EXT4_SUPER_MAGIC:
		return Finding{check, OK, "ext4", ""}
	case unix.XFS_SUPER_MAGIC:
		return Finding{check, OK, "XFS", ""}
	case unix.BTRFS_SUPER_MAGIC:
		return Finding{check, OK, "btrfs; the broker disables copy-on-write for its journal", ""}
	case unix.TMPFS_MAGIC, unix.RAMFS_MAGIC:
		return Finding{check, Failed, "held in memory; a reboot loses acknowledged messages", remedy}
	case unix.OVERLAYFS_SUPER_MAGIC:
		return Finding{check, Warning, "overlayfs; the data is deleted with the container", "Mount an ext4 or XFS volume at data_dir."}
	case zfsMagic:
		return Finding{check, Warning, "ZFS is copy-on-write; a full disk would stop consumers too", remedy}
	case unix.NFS_SUPER_MAGIC, unix.CIFS_SUPER_MAGIC, unix.SMB2_SUPER_MAGIC, unix.V9FS_MAGIC, unix.CEPH_SUPER_MAGIC, unix.FUSE_SUPER_MAGIC:
		return Finding{check, Warning, "network or FUSE file system; flushes and locks depend on its server", remedy}
	default:
		return Finding{check, Warning, fmt.Sprintf("unrecognized type %#x", magic), remedy}
	}
}

func judgeSpace(free uint64) Finding {
	f := Finding{Check: "free_space", Status: OK, Detail: fmt.Sprintf("%.1f GiB available", float64(free)/(1<<30))}
	if free < wantedSpace {
		f.Status, f.Remedy = Warning, "Free space or grow the volume: each shard's journal and reserve can take 4 GiB, in addition to the messages."
	}
	if free < minSpace {
		f.Status = Failed
	}
	return f
}

// timeFlushes overwrites and flushes blocks of a temporary file, as the journal does.
func timeFlushes(ctx context.Context, dir string, d time.Duration) (m *measurement, err error) {
	start := time.Now()
	f, err := os.CreateTemp(dir, ".mortarmq-doctor-*")
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	if err := os.Remove(f.Name()); err != nil { // now, so that nothing is left if the process is killed
		return nil, err
	}
	data := slices.Repeat([]byte{0xA5}, flushCount*flushBlock)
	if _, err := f.Write(data); err != nil {
		return nil, err
	}
	if err := f.Sync(); err != nil {
		return nil, err
	}
	setup := time.Since(start)
	m, err = measure(ctx, d, func(n int64) error {
		if _, err := f.WriteAt(data[:flushBlock], n%flushCount*flushBlock); err != nil {
			return err
		}
		if err := unix.Fdatasync(int(f.Fd())); err != nil {
			return fmt.Errorf("flushing a file in %s: %w", dir, err)
		}
		return nil
	})
	m.other = setup
	return m, err
}

// provokePauses adds a measurement with all CPUs busy.
func (m *measurement) provokePauses(ctx context.Context, dir string, d time.Duration) error {
	defer occupyCPUs()()
	loaded, err := timeFlushes(ctx, dir, d)
	if err == nil {
		m.loadedPauses, m.other = loaded.pauses, max(m.other, loaded.other, time.Duration(loaded.flushes.Max()))
	}
	return err
}

// measurement is what was seen while flushing.
type measurement struct {
	took    time.Duration
	flushes *hdrhistogram.Histogram // in nanoseconds
	// slow are the flushes that took longer than slowestFlush.
	slow, pauses []span
	// loadedPauses are from a further measurement with all CPUs busy.
	loadedPauses []span
	// other is the longest write that flushes leaves out: creating the file, or one of that further measurement.
	other time.Duration
}

// measure calls flush with 0, 1, 2 and so on for d.
func measure(ctx context.Context, d time.Duration, flush func(n int64) error) (m *measurement, err error) {
	m = &measurement{flushes: hdrhistogram.New(1, int64(time.Hour), 3)}
	start := time.Now()
	stop := watchPauses(start)
	for err == nil && m.took < d {
		err = errors.Join(flush(m.flushes.TotalCount()), ctx.Err())
		s := span{m.took, time.Since(start)}
		_ = m.flushes.RecordValue(int64(min(s.length(), time.Hour))) // it fails only for a value out of range
		m.took = s.to
		if s.length() > slowestFlush {
			m.slow = append(m.slow, s)
		}
	}
	m.pauses = stop()
	return m, err
}

// judgeFlushes does not blame the disk for the time in which the whole process was paused.
func judgeFlushes(m *measurement) Finding {
	median, longest := time.Duration(m.flushes.ValueAtQuantile(50)), time.Duration(m.flushes.Max())
	f := Finding{Check: "flush_latency", Status: OK, Detail: fmt.Sprintf(
		"median %.2f ms, max %.2f ms over %d writes of 4 KiB", millis(median), millis(longest), m.flushes.TotalCount())}
	stalls := slices.DeleteFunc(slices.Clone(m.slow), func(s span) bool { return s.outside(m.pauses) <= slowestFlush })
	if len(stalls) > 0 {
		f.Status, f.Detail = Warning, fmt.Sprintf("%s; %d stalled in %.1f s", f.Detail, len(stalls), m.took.Seconds())
		f.Remedy = stallRemedy
	} else if len(m.slow) > 0 {
		f.Detail += "; the slowest were during host_pauses"
	}
	if m.other > slowestOther {
		f.Status, f.Remedy = Warning, stallRemedy
		f.Detail += fmt.Sprintf("; another write took %.1f s", m.other.Seconds())
	}
	if median > slowMedianFlush {
		f.Status, f.Remedy = Warning, "Every durable publish waits for a flush. "+
			"Use an NVMe drive with power-loss protection, or let producers pipeline."
	}
	return f
}
