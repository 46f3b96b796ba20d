package kafkaimport

import (
	"encoding/json"
	"errors"
	"fmt"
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
	return f, nil
}

// save replaces the file atomically and durably.
func (f *switchFile) save(path string) error {
	text, err := json.MarshalIndent(f, "", "  ")
	if err != nil {
		return err
	}
	temp, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".*")
	if err != nil {
		return fmt.Errorf("--file: %w", err)
	}
	defer os.Remove(temp.Name())
	_, err = temp.Write(append(text, '\n'))
	if err := errors.Join(err, temp.Sync(), temp.Close()); err != nil {
		return fmt.Errorf("--file: %w", err)
	}
	if err := os.Rename(temp.Name(), path); err != nil {
		return fmt.Errorf("--file: %w", err)
	}
	return dirsync.Sync(filepath.Dir(path))
}
