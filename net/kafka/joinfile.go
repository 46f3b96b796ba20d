package kafka

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/internal/dirsync"
	"github.com/mortarmq/mortarmq/internal/kafkahome"
)

// membersVersion names one version of the members of one Kafka cluster.
type membersVersion struct {
	Cluster uint64 `json:"cluster"`
	Version uint64 `json:"version"`
}

func versionOf(c *kafkahome.Cluster) membersVersion { return membersVersion{c.ID, c.Version} }

// follows reports whether m is that version or a later one. None follows the zero value.
func (m membersVersion) follows(o membersVersion) bool {
	return m.Cluster != 0 && m.Cluster == o.Cluster && m.Version >= o.Version
}

// joinFile records that a node's replica group has joined a Kafka cluster, or is about to. It is beside the node's
// data, because it matters while that is closed or behind. A node without it has no reason to doubt its own copy.
// Any goroutine may call its methods.
type joinFile struct {
	// dir is empty if the record is only in memory.
	dir     string
	writing sync.Mutex
	// version is nil without a record, and zero if the file cannot be read.
	version atomic.Pointer[membersVersion]
}

func (f *joinFile) open(dir string) {
	f.dir = dir
	if dir == "" {
		return
	}
	text, err := os.ReadFile(filepath.Join(dir, kafkahome.JoinFileName))
	if errors.Is(err, fs.ErrNotExist) {
		return
	}
	var m membersVersion
	if err != nil || json.Unmarshal(text, &m) != nil {
		m = membersVersion{} // that it exists is reason enough for doubt
	}
	f.version.Store(&m)
}

func (f *joinFile) intact() bool {
	m := f.version.Load()
	return m != nil && m.Cluster != 0
}

// store returns when the record is durable.
func (f *joinFile) store(m membersVersion) error {
	f.writing.Lock()
	defer f.writing.Unlock()
	if was := f.version.Load(); was != nil && was.follows(m) {
		return nil
	}
	if f.dir != "" {
		if err := f.write(m); err != nil {
			return err
		}
	}
	f.version.Store(&m)
	return nil
}

func (f *joinFile) write(m membersVersion) error {
	file, err := os.OpenFile(filepath.Join(f.dir, kafkahome.JoinFileName), os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o640)
	if err != nil {
		return err
	}
	if err := errors.Join(json.NewEncoder(file).Encode(m), file.Sync(), file.Close()); err != nil {
		return err
	}
	return dirsync.Sync(f.dir)
}
