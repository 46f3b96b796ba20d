package restore

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/internal/backup"
	"github.com/mortarmq/mortarmq/internal/dirsync"
	"github.com/mortarmq/mortarmq/internal/wallclock"
	"github.com/mortarmq/mortarmq/wal"
)

// receipt records what a restore has written, so that a later one can recognize the directory and keep its segments.
type receipt struct {
	// Source and Created are those of the backup. Shards is the directory's count.
	Source  string    `json:"source_cluster_id"`
	Shards  int       `json:"shards"`
	Created time.Time `json:"backup_created"`
	// ClockSteps are the backup's too. The broker reads them at its first start.
	ClockSteps []wallclock.RecordedStep `json:"clock_steps,omitempty"`
	// Journal is the fingerprint of journal 0 when the restore finished.
	Journal uint64 `json:"journal"`
	// Segments are keyed by topic id, partition and first sequence.
	Segments map[string]segment `json:"segments"`
}

// segment is a complete segment and the SHA-256 of the backup file that it was made from.
type segment struct {
	wal.ImageSegment
	Source string `json:"source"`
	// IndexTimes is set if its index has a format that a backup below feature level 6 must not leave behind.
	IndexTimes bool `json:"index_times,omitempty"`
}

func newReceipt(b *backup.Backup, shards engine.ShardCount) receipt {
	return receipt{
		Source: b.ClusterID, Shards: int(shards), Created: b.Created, ClockSteps: b.ClockSteps,
		Segments: map[string]segment{},
	}
}

func receiptPath(dir engine.RestoreDir) string {
	return filepath.Join(string(dir), engine.RestoreReceipt)
}

// save replaces the receipt atomically and durably.
func (r *receipt) save(dir engine.RestoreDir) error {
	path := receiptPath(dir)
	file := dirsync.Replacement{Path: path, TempName: filepath.Base(path) + ".tmp", Mode: 0o640}
	return file.Fill(func(temp *os.File) error { return json.NewEncoder(temp).Encode(r) })
}

// inspect decides whether b may be restored into dir, and returns the segments of an earlier restore. It changes nothing.
func inspect(dir engine.RestoreDir, b *backup.Backup, shards engine.ShardCount) (map[string]segment, error) {
	if _, err := os.Stat(string(dir)); errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	const advice = "restore never overwrites data, so use an empty directory"
	text, err := os.ReadFile(receiptPath(dir))
	switch {
	case errors.Is(err, fs.ErrNotExist) && dir.Incomplete():
		// A run that stopped before its first receipt has written nothing else.
		return nil, requireEmpty(string(dir), advice, "layout.json", engine.RestoreReceipt+".tmp")
	case errors.Is(err, fs.ErrNotExist):
		return nil, requireEmpty(string(dir), advice)
	case err != nil:
		return nil, err
	}
	var earlier receipt
	if err := json.Unmarshal(text, &earlier); err != nil {
		return nil, fmt.Errorf("%q is damaged (%w): %s", receiptPath(dir), err, advice)
	}
	if earlier.Source != b.ClusterID || earlier.Shards%len(b.Shards) != 0 {
		return nil, fmt.Errorf("%q holds a restore of another broker or cluster: %s", dir, advice)
	}
	if earlier.Shards != int(shards) {
		return nil, fmt.Errorf("%q holds a restore with a shard count of %d, not %d: "+
			"use --shards %d to continue it, or use an empty directory", dir, earlier.Shards, shards, earlier.Shards)
	}
	if dir.Incomplete() {
		return earlier.Segments, nil
	}
	switch fingerprint, err := dir.Shard(0).Fingerprint(); {
	case err != nil:
		return nil, err
	case fingerprint != earlier.Journal:
		return nil, fmt.Errorf("a broker has run in %q since it was restored: %s", dir, advice)
	case b.Created.Before(earlier.Created):
		return nil, fmt.Errorf("%q was restored from a newer backup, taken at %s: %s", dir, earlier.Created.Format(time.RFC3339), advice)
	}
	return earlier.Segments, nil
}
