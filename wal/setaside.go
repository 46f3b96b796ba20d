package wal

import (
	"path/filepath"
	"slices"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// lostFound is the directory in the root of an ext4 file system, which only the superuser may touch.
const lostFound = "lost+found"

// SetAside durably moves everything in the data directory dir, except the names in keep and a LeaseRecord, to its new
// subdirectory to. A cluster node uses it to start without untrusted files while keeping them for inspection. A mount
// point in dir gets its own subdirectory to, and keep applies there too. An interrupted call can be repeated with the
// same or another name. It blocks on w.
func SetAside(w diskio.Waiter, dir, to string, keep []string) error {
	io := diskio.NewBlocking(w)
	target := filepath.Join(dir, to)
	if err := diskio.MakeDir(io, target); err != nil {
		return err
	}
	op, err := io.Run(ring.Op{Kind: ring.ReadDir, Path: dir})
	if err != nil {
		return err
	}
	slices.Sort(op.Names)
	for _, name := range op.Names {
		if name == to || name == lostFound || slices.Contains(keep, name) || leaseOfMarker(name) != 0 {
			continue
		}
		_, err := io.Run(ring.Op{Kind: ring.Rename, Path: filepath.Join(dir, name), Path2: filepath.Join(target, name)})
		if isUnrenamable(err) {
			err = SetAside(w, filepath.Join(dir, name), to, keep)
		}
		if err != nil {
			return err
		}
	}
	for _, d := range []string{target, dir} {
		if _, err := io.Run(ring.Op{Kind: ring.SyncDir, Path: d}); err != nil {
			return err
		}
	}
	return nil
}

// ReplicaStateName is the name of a node's state file in its data directory.
const ReplicaStateName = format.ReplicaStateFile
