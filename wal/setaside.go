package wal

import (
	"path/filepath"
	"slices"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// lostFound is in the root directory of ext4 file systems, and nobody's but root's.
const lostFound = "lost+found"

// SetAside moves everything in the data directory dir to a new directory to inside it, except the entries named in keep,
// and makes that durable: a node of a cluster whose files can't be trusted begins without them, and they stay for whoever
// wants to look. What is mounted in dir keeps its content, in a directory of the same name there; keep applies
// there too. Interrupted, it can be done again with the same or another name. It drives w.
func SetAside(w Waiter, dir, to string, keep []string) error {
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
		if name == to || name == lostFound || slices.Contains(keep, name) {
			continue
		}
		_, err := io.Run(ring.Op{Kind: ring.Rename, Path: filepath.Join(dir, name), Path2: filepath.Join(target, name)})
		if immovable(err) {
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
