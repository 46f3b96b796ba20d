package config

import (
	"runtime"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/volume"
)

// host is what the process may use of its machine. The defaults that depend on size are derived from it.
type host struct {
	cores  int
	memory int64 // bytes
	files  int
}

// thisHost is read before the broker changes GOMAXPROCS, whose default reflects CPU affinity and the cgroup's limit.
var thisHost = host{cores: runtime.GOMAXPROCS(0), memory: hostMemory.Available(), files: FileLimit()}

// eventLoops gives the client port a third of the cores, or half if its loops also encrypt. Shards and delivery need
// the rest.
func (h host) eventLoops(withTLS bool) int {
	if withTLS {
		return min((h.cores+1)/2, 24)
	}
	return min((h.cores+2)/3, 16)
}

// newShards chooses the shards of a new broker or cluster on one device: one for every eight cores, and at most four,
// because each adds flushes. Fully grown, they must fit into half of the memory and a quarter of the free disk space,
// and leave most descriptors to clients.
func (h host) newShards(c *Config, freeDisk int64) int {
	byMemory := h.usableMemory(c) / 2 / c.MemoryBytes
	byDisk := freeDisk / 4 / (c.JournalFileBytes * int64(c.JournalMaxFiles))
	return max(min((h.cores+7)/8, h.files/1024, int(min(byMemory, byDisk, 4))), 1)
}

// tailBytes sizes the cache of recent messages, which is part of memory_bytes.
func (h host) tailBytes(c *Config, shardBytes int64) int64 {
	return min(max(h.usableMemory(c)/32, 8<<20), shardBytes/4)
}

func (h host) usableMemory(c *Config) int64 {
	if c.MemoryLimitBytes > 0 {
		return min(h.memory, c.MemoryLimitBytes)
	}
	return h.memory
}

// freeDisk returns the available bytes of dir's file system, or 0 if they are unknown.
func freeDisk(dir string) int64 {
	var st unix.Statfs_t
	if unix.Statfs(dir, &st) != nil {
		return 0
	}
	return int64(st.Bavail) * st.Bsize
}

// Cores returns how many CPUs the process may use.
func Cores() int { return thisHost.cores }

// NewShards returns the number of shards that this host suggests for a new broker or cluster.
func (c *Config) NewShards() int {
	if n := volume.Prepared(c.DataDir); n > 1 {
		return n
	}
	return thisHost.newShards(c, freeDisk(c.DataDir))
}
