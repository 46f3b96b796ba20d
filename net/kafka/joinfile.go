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

// memberListVersion identifies one version of a Kafka cluster's list of member replica groups.
type memberListVersion struct {
	Cluster uint64 `json:"cluster"`
	Version uint64 `json:"version"`
}

func memberListVersionOf(c *kafkahome.Cluster) memberListVersion {
	return memberListVersion{c.ID, c.Version}
}

// atLeast reports whether m and o belong to the same cluster, and m is the same version as o or a later one. It is
// false if either is zero.
func (m memberListVersion) atLeast(o memberListVersion) bool {
	return m.Cluster != 0 && m.Cluster == o.Cluster && m.Version >= o.Version
}

// joinFile records that a node's replica group has joined a Kafka cluster, or is about to. The record is in a file of
// its own, because it is needed while the node's data is closed or lagging. A node without the file trusts its own
// metadata. Any goroutine may call its methods.
type joinFile struct {
	// dir is empty if the record is only in memory.
	dir     string
	writeMu sync.Mutex
	// version is nil if no join is recorded. It points to the zero value if the file exists but cannot be read.
	version atomic.Pointer[memberListVersion]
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
	var m memberListVersion
	if err != nil || json.Unmarshal(text, &m) != nil {
		m = memberListVersion{} // even an unreadable file shows that a join was announced
	}
	f.version.Store(&m)
}

// isIntact reports whether a join is recorded and the record could be read.
func (f *joinFile) isIntact() bool {
	m := f.version.Load()
	return m != nil && m.Cluster != 0
}

// store records version m, unless the record is already at least as new. It returns once the record is durable.
func (f *joinFile) store(m memberListVersion) error {
	f.writeMu.Lock()
	defer f.writeMu.Unlock()
	if was := f.version.Load(); was != nil && was.atLeast(m) {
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

func (f *joinFile) write(m memberListVersion) error {
	file, err := os.OpenFile(filepath.Join(f.dir, kafkahome.JoinFileName), os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o640)
	if err != nil {
		return err
	}
	if err := errors.Join(json.NewEncoder(file).Encode(m), file.Sync(), file.Close()); err != nil {
		return err
	}
	return dirsync.Sync(f.dir)
}
