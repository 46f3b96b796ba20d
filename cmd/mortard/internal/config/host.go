package config

import (
	"io/fs"
	"math"
	"os"
	"path"
	"runtime"
	"strconv"
	"strings"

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
var thisHost = host{cores: runtime.GOMAXPROCS(0), memory: min(installedMemory(), memoryLimit(os.DirFS("/"))),
	files: FileLimit()}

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
	byMemory := h.memory / 2 / c.MemoryBytes
	byDisk := freeDisk / 4 / (c.JournalFileBytes * int64(c.JournalMaxFiles))
	return max(min((h.cores+7)/8, h.files/1024, int(min(byMemory, byDisk, 4))), 1)
}

// tailBytes sizes the cache of recent messages, which is part of memory_bytes.
func (h host) tailBytes(c *Config) int64 { return min(max(h.memory/32, 8<<20), c.MemoryBytes/4) }

func installedMemory() int64 {
	var info unix.Sysinfo_t
	if unix.Sysinfo(&info) != nil {
		return math.MaxInt64
	}
	return int64(info.Totalram) * int64(info.Unit)
}

// freeDisk returns the available bytes of dir's file system, or 0 if they are unknown.
func freeDisk(dir string) int64 {
	var st unix.Statfs_t
	if unix.Statfs(dir, &st) != nil {
		return 0
	}
	return int64(st.Bavail) * st.Bsize
}

// memoryLimit returns the lowest limit of the process's cgroup (v1 or v2) and its ancestors, or math.MaxInt64.
func memoryLimit(root fs.FS) int64 {
	limit := int64(math.MaxInt64)
	own, _ := fs.ReadFile(root, "proc/self/cgroup")
	for line := range strings.Lines(string(own)) {
		_, line, _ = strings.Cut(strings.TrimSpace(line), ":")
		controller, group, _ := strings.Cut(line, ":")
		file, ok := map[string]string{"": "memory.max", "memory": "memory.limit_in_bytes"}[controller]
		for group = path.Clean("/" + group); ok; group, ok = path.Dir(group), group != "/" {
			text, _ := fs.ReadFile(root, path.Join("sys/fs/cgroup", controller, group, file))
			if n, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64); err == nil { // "max" is no limit
				limit = min(limit, n)
			}
		}
	}
	return limit
}

// Cores returns how many CPUs the process may use.
func Cores() int { return thisHost.cores }

// NewShards returns the number of shards that this host suggests for a new broker or cluster.
func (c *Config) NewShards() int {
	if n := preparedShards(c.DataDir); n > 1 {
		return n
	}
	return thisHost.newShards(c, freeDisk(c.DataDir))
}

// preparedShards returns how many shards it takes to use every shard directory in dir.
func preparedShards(dir string) int {
	n := 1
	entries, _ := os.ReadDir(dir) // opening the engine reports the error
	for _, e := range entries {
		if shard, ok := volume.ParseDir(e.Name()); ok {
			n = max(n, shard+1)
		}
	}
	return n
}
