package wal

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
)

// leaseMarkerPrefix begins the name of an empty directory that records a leader lease, such as "lease-5000ms". It has
// no content that could be damaged.
const leaseMarkerPrefix = "lease-"

func leaseMarkerName(lease time.Duration) string {
	return fmt.Sprintf("%s%dms", leaseMarkerPrefix, (lease + time.Millisecond - 1).Milliseconds())
}

// leaseOfMarker returns the lease that a name records, or 0 if it is not that of a marker.
func leaseOfMarker(name string) time.Duration {
	lease, err := time.ParseDuration(strings.TrimPrefix(name, leaseMarkerPrefix))
	if err != nil || lease <= 0 || leaseMarkerName(lease) != name {
		return 0
	}
	return lease
}

// LeaseRecord remembers across restarts for how long a cluster node may have promised to vote for no other leader. It
// belongs to the goroutine that owns its disk.
type LeaseRecord struct {
	disk     Disk
	previous time.Duration
	outdated []string // the paths of the markers of other leases
}

// OpenLeaseRecord reads the leases recorded in the data directory dir. It durably adds lease, unless that is 0.
func OpenLeaseRecord(w diskio.Waiter, dir string, lease time.Duration) (*LeaseRecord, error) {
	io := diskio.NewBlocking(w)
	listing, err := io.Run(ring.Op{Kind: ring.ReadDir, Path: dir})
	if err != nil {
		return nil, fmt.Errorf("read the recorded leases: %w", err)
	}
	r, own, names := &LeaseRecord{disk: w}, leaseMarkerName(lease), listing.Names
	for _, name := range names {
		if recorded := leaseOfMarker(name); recorded != 0 && name != own {
			r.previous = max(r.previous, recorded)
			r.outdated = append(r.outdated, filepath.Join(dir, name))
		}
	}
	if lease == 0 {
		return r, nil
	}
	if !slices.Contains(names, own) {
		err = createMarker(io, filepath.Join(dir, own))
	}
	if err == nil {
		// A killed process may have left an existing name only in a cache.
		_, err = io.Run(ring.Op{Kind: ring.SyncDir, Path: dir})
	}
	if err != nil {
		return nil, fmt.Errorf("record the lease as %s: %w", own, err)
	}
	return r, nil
}

// createMarker creates an empty directory, or an empty file if the disk has no block left for one.
func createMarker(io *diskio.Blocking, path string) error {
	if _, err := io.Run(ring.Op{Kind: ring.Mkdir, Path: path}); !errors.Is(err, syscall.ENOSPC) {
		return err
	}
	op, err := io.Run(ring.Op{Kind: ring.Open, Path: path, Flags: ring.Create})
	if err != nil {
		return err
	}
	_, err = io.Run(ring.Op{Kind: ring.Close, FD: op.FD})
	return err
}

// Previous returns the longest other lease that OpenLeaseRecord found, or 0.
func (r *LeaseRecord) Previous() time.Duration { return r.previous }

// DropPrevious starts to remove the other leases. It neither waits nor reports a failure, because a marker that remains
// only delays the node's first vote after the next start.
func (r *LeaseRecord) DropPrevious() {
	for _, path := range r.outdated {
		r.disk.Submit(&ring.Op{Kind: ring.Remove, Path: path, Done: func(*ring.Op) {}})
	}
	r.outdated = nil
}
