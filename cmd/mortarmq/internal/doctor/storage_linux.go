package doctor

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// The flush check overwrites at most flushCount blocks and stops after flushTime.
	flushBlock = 4096
	flushCount = 200
	flushTime  = 2 * time.Second

	slowMedianFlush = 2 * time.Millisecond
	slowestFlush    = 50 * time.Millisecond

	// minSpace holds one shard's initial journal and the reserve; wantedSpace holds them with the journal at its default maximum.
	minSpace    = 256 << 20
	wantedSpace = 5 << 30

	zfsMagic = 0x2fc12fc1
)

func checkStorage(ctx context.Context, dir string) []Finding {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return []Finding{{"file_system", Failed, fmt.Sprintf("cannot inspect %s: %v", dir, err), "Check the mount, and run doctor as the broker's user."}}
	}
	found := []Finding{judgeFileSystem(uint32(st.Type)), judgeSpace(st.Bavail * uint64(st.Bsize))}
	times, err := timeFlushes(ctx, dir)
	if err != nil {
		return append(found, Finding{"flush_latency", Failed, err.Error(), "Run doctor as the broker's user, who must be able to write to the directory."})
	}
	return append(found, judgeFlushes(times))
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

// timeFlushes overwrites and flushes blocks of a temporary file, as the journal does, and returns at least one duration.
func timeFlushes(ctx context.Context, dir string) (times []time.Duration, err error) {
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
	for end := time.Now().Add(flushTime); ; {
		start := time.Now()
		if _, err := f.WriteAt(data[:flushBlock], int64(len(times))*flushBlock); err != nil {
			return nil, err
		}
		if err := unix.Fdatasync(int(f.Fd())); err != nil {
			return nil, fmt.Errorf("flushing a file in %s: %w", dir, err)
		}
		if times = append(times, time.Since(start)); len(times) == flushCount || time.Now().After(end) {
			return times, nil
		}
		if err := ctx.Err(); err != nil {
			return nil, err
		}
	}
}

func judgeFlushes(times []time.Duration) Finding {
	slices.Sort(times)
	median, longest := times[len(times)/2], times[len(times)-1]
	f := Finding{Check: "flush_latency", Status: OK,
		Detail: fmt.Sprintf("median %.2f ms, max %.2f ms over %d writes of 4 KiB", median.Seconds()*1000, longest.Seconds()*1000, len(times))}
	switch {
	case median > slowMedianFlush:
		f.Status, f.Remedy = Warning, "Every durable publish waits for a flush. Use an NVMe drive with power-loss protection, or let producers pipeline."
	case longest > slowestFlush:
		f.Status, f.Remedy = Warning, "Some flushes stall. Give the broker its own device, and check the volume's IOPS limit."
	}
	return f
}
