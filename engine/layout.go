package engine

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal"
)

// dataDirLayout holds the settings that a standalone broker's data directory was created with. The number of journals
// decides which shard stores a partition, so only a restore can change it. Cluster nodes have replica.mmrs instead.
//
// A data directory never switches between standalone and cluster use. If a standalone directory joined a cluster, the
// nodes would start with different data. If a node's directory ran standalone, it would return to the cluster with
// records that conflict with those of its peers.
type dataDirLayout struct {
	Format   int `json:"format"`
	Journals int `json:"journals"`
	// Level is the feature level, which can only be raised. Format 1 has none and means the base level.
	Level uint16 `json:"feature_level,omitempty"`
	// ClusterID identifies the broker to clients. It is 16 random bytes. Format 1 has none.
	ClusterID []byte `json:"cluster_id,omitempty"`
	// Switching is set only in switchInProgressLayout.
	Switching bool `json:"switching,omitempty"`
}

func newLayout(journals int, level uint16) dataDirLayout {
	id := make([]byte, 16)
	rand.Read(id)
	return dataDirLayout{Format: newestLayoutFormat, Journals: journals, Level: level, ClusterID: id}
}

func (l dataDirLayout) clusterID() (id [16]byte) {
	copy(id[:], l.ClusterID)
	return id
}

func (l dataDirLayout) encode() []byte {
	b, _ := json.Marshal(l) // no field can fail
	return append(b, '\n')
}

func (l dataDirLayout) featureLevel() uint16 { return max(l.Level, uint16(feature.Base)) }

const (
	// LayoutFile is the file that BeginSwitch overwrites. Replacing or removing it ends the switch.
	LayoutFile         = "layout.json"
	newestLayoutFormat = 2
	journalDirName     = "journal"
)

// openLayout reads the layout file of dir. If there is none, it creates dir and the file. The parameter want is the
// configured number of journals, and 0 accepts whatever number the directory has. A new directory starts at the given
// feature level.
func openLayout(dir string, want int, level uint16) (dataDirLayout, error) {
	path := filepath.Join(dir, LayoutFile)
	state := filepath.Join(dir, wal.ReplicaStateName)
	if b, err := os.ReadFile(state); err == nil && wal.InCluster(b) {
		return dataDirLayout{}, fmt.Errorf("the data directory belongs to a cluster node (see %s): start it with its original peers setting, or use another directory", state)
	} else if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return dataDirLayout{}, fmt.Errorf("checking whether the data directory belongs to a cluster: %w", err)
	}
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		if _, err := os.Stat(filepath.Join(dir, "metadata")); err == nil {
			level = uint16(feature.Oldest) // the directory is not new; recovery reads its level from the metadata
		}
		found := countUsedShards(dir)
		if found > 0 && want > 0 && want != found {
			return dataDirLayout{}, fmt.Errorf("%s is missing, and the directory holds the data of %d shards, not %d: "+
				"restore the file, or mount every shard and set shards to their number", path, found, want)
		}
		l := newLayout(max(want, found, 1), level)
		return l, writeLayout(dir, l)
	}
	if err != nil {
		return dataDirLayout{}, fmt.Errorf("reading the data directory's layout: %w", err)
	}
	var l dataDirLayout
	if err = json.Unmarshal(b, &l); err == nil && l.Format < 1 {
		err = errors.New("it names no format")
	}
	if err != nil {
		return dataDirLayout{}, fmt.Errorf("%s is damaged (%w): it records the number of journals; restore it from a backup, or write {\"format\":1,\"journals\":N} where N is one more than the number of shard-* directories in %s", path, err, dir)
	}
	if l.Format > newestLayoutFormat {
		return dataDirLayout{}, fmt.Errorf(
			"%s has format %d, this broker reads formats up to %d: upgrade mortard; the data was not changed",
			path, l.Format, newestLayoutFormat)
	}
	if l.Journals < 1 || l.Journals > MaxShardCount {
		return dataDirLayout{}, fmt.Errorf(
			"%s specifies %d journals, but the valid range is 1 to %d: restore it from a backup",
			path, l.Journals, MaxShardCount)
	}
	if shardHasData(dir, l.Journals) { // the file has no checksum, so check it against the directories
		return dataDirLayout{}, fmt.Errorf(
			"%s specifies %d journals, but the directory holds the data of %d shards: correct "+
				"the number, or move away the shard directories that do not belong",
			path, l.Journals, countUsedShards(dir))
	}
	if want != 0 && want != l.Journals {
		return dataDirLayout{}, fmt.Errorf(
			"shards is %d but %s was created with %d journals: the number cannot change in place; "+
				"omit shards or set it to %d; for more shards, see docs/operating/add-shards.md",
			want, dir, l.Journals, l.Journals)
	}
	return l, nil
}

// raiseLayout raises the feature level in the layout file of dir to at least level, and returns the new layout.
func raiseLayout(dir string, l dataDirLayout, level uint16) (dataDirLayout, error) {
	if level <= l.featureLevel() {
		return l, nil
	}
	raised := newLayout(l.Journals, level)
	copy(raised.ClusterID, l.ClusterID)
	err := writeLayout(dir, raised)
	if wal.NoSpace(err) { // the broker must start, so that its topics can be read and deleted
		err = overwriteSmallFile(filepath.Join(dir, LayoutFile), raised.encode())
	}
	if err != nil {
		return l, fmt.Errorf("raising %s to feature level %d: %w", dir, level, err)
	}
	return raised, nil
}

// countUsedShards returns how many shards have data in dir, counting up to the highest one that has any. A broker that
// opened dir with a different number would look for partitions in the wrong shards, and start them empty.
func countUsedShards(dir string) (n int) {
	for i := range MaxShardCount {
		if shardHasData(dir, i) {
			n = i + 1
		}
	}
	return n
}

func shardHasData(dir string, i int) bool {
	shard := os.DirFS(RestoreDir(dir).Shard(i).Dir)
	for _, pattern := range []string{"journal/*/*.mmj", "topics/*/*/*.mqs"} {
		if names, _ := fs.Glob(shard, pattern); len(names) > 0 { // fails only for a malformed pattern
			return true
		}
	}
	return false
}

// checkClusterDataDir returns an error if a cluster node must not use dir: it belongs to a standalone broker, or has
// journals without the state file that names their cluster.
func checkClusterDataDir(d Device, dir string) error {
	switch there, err := pathExists(d, filepath.Join(dir, LayoutFile)); {
	case err != nil:
		return err
	case there:
		return errors.New("the data directory belongs to a standalone broker and cannot join a cluster: use an empty directory; to keep the " +
			"messages, start a standalone broker on the old directory and move them with mortarmq backup and mortarmq restore")
	}
	state := filepath.Join(dir, wal.ReplicaStateName)
	if there, err := pathExists(d, state); there || err != nil {
		return err
	}
	there, err := pathExists(d, filepath.Join(dir, journalDirName))
	if there {
		return fmt.Errorf("%s is missing; it records this node's cluster and vote: restore it, or move the "+
			"directory aside so that the node resyncs from its peers", state)
	}
	return err
}

// pathExists reports whether a file or directory is at path.
func pathExists(d Device, path string) (bool, error) {
	_, err := runDiskOpAndWait(d, ring.Op{Kind: ring.Stat, Path: path})
	if err == nil || errors.Is(err, fs.ErrNotExist) {
		return err == nil, nil
	}
	return false, fmt.Errorf("inspecting data directory %s: %w", filepath.Dir(path), err)
}

// writeLayout writes the layout file of dir atomically and durably.
func writeLayout(dir string, l dataDirLayout) error {
	path := filepath.Join(dir, LayoutFile)
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return fmt.Errorf("creating the data directory: %w", err)
	}
	if err := replaceFile(path, l.encode()); err != nil {
		return fmt.Errorf("creating %s: %w", path, err)
	}
	return nil
}
