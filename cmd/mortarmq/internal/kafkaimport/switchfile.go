package kafkaimport

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/internal/dirsync"
	"github.com/mortarmq/mortarmq/internal/textio"
)

// switchFile records where Kafka's partitions ended at the switch. finish writes it, and revert needs it.
type switchFile struct {
	ClusterID string                   `json:"kafka_cluster_id"`
	Topics    map[string]switchedTopic `json:"topics"`
	// Positions has the offsets in Kafka that are no newer than MortarMQ's: those at the switch, and those that revert
	// has stored. Any other was committed in Kafka since. A topic is missing if its offsets at the switch are unknown.
	Positions map[string]groupOffsets `json:"positions,omitempty"`
	// Copying has, by topic, the start offsets of share groups that an incomplete finish may have stored in MortarMQ.
	Copying map[string]groupOffsets `json:"copying,omitempty"`
}

// groupOffsets has offsets in one topic, by group and partition.
type groupOffsets map[string]map[int32][]int64

// with returns g, or a new map in place of nil, with the offsets of one partition replaced.
func (g groupOffsets) with(name string, p partition, offsets ...int64) groupOffsets {
	if g == nil {
		g = groupOffsets{}
	}
	if g[name] == nil {
		g[name] = map[int32][]int64{}
	}
	g[name][p.index] = offsets
	return g
}

func newSwitchFile(clusterID string) *switchFile {
	return &switchFile{clusterID, map[string]switchedTopic{}, map[string]groupOffsets{}, map[string]groupOffsets{}}
}

type switchedTopic struct {
	// ID is the topic's id in Kafka, in hex.
	ID string `json:"id"`
	// Time is zero if the entry was rebuilt after the switch.
	Time time.Time `json:"time,omitzero"`
	Ends []int64   `json:"ends"`
}

func hexID(t *topic) string { return fmt.Sprintf("%x", t.id) }

// loadSwitchFile reads the file of a move from the given cluster. The error for a missing file is fs.ErrNotExist.
func loadSwitchFile(path, clusterID string) (*switchFile, error) {
	text, err := textio.ReadFile(path)
	if err != nil {
		return nil, exit.Usagef("--file: %w", err)
	}
	f := new(switchFile)
	err = json.Unmarshal(text, f)
	for _, t := range f.Topics {
		if len(t.Ends) == 0 || slices.Min(t.Ends) < 0 {
			err = errors.New("a topic has no ends, or a negative one")
		}
	}
	if err == nil && f.Topics == nil {
		err = errors.New("it has no topics")
	}
	if err != nil {
		return nil, exit.Usagef(`--file: %s was not written by "mortarmq import kafka finish": %w`, path, err)
	}
	if f.ClusterID != clusterID {
		return nil, exit.Usagef("--file: %s belongs to Kafka cluster %q, and --from is %q",
			path, f.ClusterID, clusterID)
	}
	loaded := newSwitchFile(clusterID)
	loaded.Topics = f.Topics
	maps.Copy(loaded.Positions, f.Positions)
	maps.Copy(loaded.Copying, f.Copying)
	return loaded, nil
}

// checkWritable fails if save could not create the file.
func checkWritable(path string) error {
	temp, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".*")
	if err != nil {
		return fmt.Errorf("--file: %w", err)
	}
	return errors.Join(temp.Close(), os.Remove(temp.Name()))
}

// save replaces the file atomically and durably.
func (f *switchFile) save(path string) error {
	text, err := json.MarshalIndent(f, "", "  ")
	if err != nil {
		return err
	}
	r := dirsync.Replacement{Path: path, TempPattern: filepath.Base(path) + ".*"}
	if err := r.Write(append(text, '\n')); err != nil {
		return fmt.Errorf("--file: %w", err)
	}
	return nil
}
