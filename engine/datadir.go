package engine

import (
	"cmp"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/shard/dedupsnap"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/nocow"
	"github.com/mortarmq/mortarmq/wal"
)

// Checks of the data directory that run once per process, before recovery.

// prepareStandaloneDataDir checks the data directory of a standalone broker, or creates it, and reads its layout.
func (e *Engine) prepareStandaloneDataDir() (err error) {
	o := &e.opts
	if err := o.awaitLateWrites(e.log); err != nil {
		return err
	}
	if err := o.checkFileFormatVersions(); err != nil {
		return err
	}
	// Verify that the shard directories belong together before calling openLayout, which would otherwise write a new
	// layout file into a wrong directory. The argument 0 means that the number of shards is not known yet.
	if err := e.withShardDirChecker(func(v shardDirChecker) error { return v.check(0) }); err != nil {
		return err
	}
	e.layout, err = openLayout(o.DataDir, o.Shards, o.HighestFeatureLevel())
	if err != nil {
		return err
	}
	if err := o.CheckFeatureLevel(filepath.Join(o.DataDir, LayoutFile), e.layout.featureLevel()); err != nil {
		return err
	}
	if err := e.withShardDirChecker(func(v shardDirChecker) error { return v.check(e.layout.Journals) }); err != nil {
		return err
	}
	o.disableCopyOnWrite(e.log)
	// Recovery may already write the formats of this level.
	e.layout, err = raiseLayout(o.DataDir, e.layout, uint16(feature.Oldest))
	return err
}

// maxParallelHeaderReads is how many file headers checkFileFormatVersions reads at once.
const maxParallelHeaderReads = 16

// globDataFiles returns the paths that match any of the patterns in any shard's directory. A simulated engine has none.
func (o *Options) globDataFiles(patterns ...string) (paths []string) {
	if o.Stepped {
		return nil
	}
	for _, shard := range []string{"", "shard-*/"} {
		for _, pattern := range patterns {
			names, _ := fs.Glob(os.DirFS(o.DataDir), shard+pattern) // fails only for a malformed pattern
			for _, name := range names {
				paths = append(paths, filepath.Join(o.DataDir, name))
			}
		}
	}
	return paths
}

// checkFileFormatVersions returns an error if the data directory holds an intact file that a newer release wrote, or an
// unfinished restore. It checks all shards before any is recovered, for two reasons. Recovery modifies the directory.
// And a node that found damage in one file would set all its data aside, including the newer files.
func (o *Options) checkFileFormatVersions() error {
	if err := o.checkRestoreComplete(); err != nil {
		return err
	}
	paths := o.globDataFiles(wal.ReplicaStateName, "journal/*/*", "ledger/*/*", "metadata/*", "topics/[0-9]*/*/*")
	var errs [maxParallelHeaderReads]error
	var readers sync.WaitGroup
	for r := range min(maxParallelHeaderReads, len(paths)) {
		readers.Go(func() {
			for i := r; i < len(paths) && errs[r] == nil; i += maxParallelHeaderReads {
				errs[r] = wal.CheckVersion(paths[i], newestSnapshotVersion)
			}
		})
	}
	readers.Wait()
	return cmp.Or(errs[:]...)
}

// newestSnapshotVersion returns the highest version of a snapshot's data that this build reads.
func newestSnapshotVersion(kind wal.SnapshotKind) uint8 {
	if kind == wal.SnapshotDedup {
		return dedupsnap.Newest()
	}
	return coord.NewestSnapshot(kind)
}

// recordVersionGuard fails a recovery with a wal.VersionError when it meets a metadata or ledger record that a newer
// release wrote. Such a record would otherwise be taken for a corrupt one.
type recordVersionGuard struct{ coordReplayer }

func (g recordVersionGuard) Record(s wal.StreamID, r *wal.Record, fromJournal bool) error {
	if newest := coord.NewestRecord(s.Kind); s.Kind != wal.Messages && len(r.Value) > 0 && r.Value[0] > newest {
		return &wal.VersionError{Path: fmt.Sprintf("a %v record", s), Version: r.Value[0], Supported: newest, Intact: true}
	}
	return g.coordReplayer.Record(s, r, fromJournal)
}

// disableCopyOnWrite turns off copy-on-write for the journal and state files, so that they can be overwritten on a full
// disk. It logs a warning if that fails. New files are created without copy-on-write (ring.InPlace), but existing ones
// may come from an older release, a copy or a restore.
func (o *Options) disableCopyOnWrite(log *slog.Logger) {
	var replaced int
	var failures []error
	for _, path := range o.globDataFiles(".", wal.ReplicaStateName,
		"journal/*/mark", "journal/*/*.mmck", "journal/*/*.mmcup", "journal/*/*.mmj") {
		done, err := nocow.Ensure(path, o.SpaceReserveBytes())
		if err != nil {
			failures = append(failures, fmt.Errorf("%s: %w", path, err))
		} else if done {
			replaced++
		}
	}
	if replaced > 0 {
		log.Info("rewrote journal and state files that were copy-on-write or shared with a copy", logevent.CopyOnWriteRemoved.Attr(), "files", replaced)
	}
	if len(failures) > 0 {
		log.Warn("journal or state files may be copy-on-write; a full disk would stop consumers too: "+
			"see docs/reference/host.md#file-system",
			logevent.CopyOnWrite.Attr(), "files", len(failures), "err", failures[0])
	}
}
