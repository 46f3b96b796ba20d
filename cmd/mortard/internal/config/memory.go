package config

import (
	"fmt"
	"math"
	"runtime/debug"

	"github.com/mortarmq/mortarmq/cmd/internal/memlimit"
)

var hostMemory = memlimit.ReadHost()

// goLimitAtStart is the value of GOMEMLIMIT, or 0. It is read before the broker sets Go's soft limit.
var goLimitAtStart = func() int64 {
	if limit := debug.SetMemoryLimit(-1); limit != math.MaxInt64 {
		return limit
	}
	return 0
}()

// maxMemoryLimitBytes keeps the plan's arithmetic from overflowing.
const maxMemoryLimitBytes = 1 << 50

// MemoryPlan divides the memory limit, for as many shards as the settings and the data directory suggest.
func (c *Config) MemoryPlan() memlimit.Plan {
	s := memlimit.Settings{
		Limit: min(max(c.MemoryLimitBytes, 0), maxMemoryLimitBytes), ShardBytes: min(c.MemoryBytes, maxMemoryLimitBytes),
		TailBytes: min(c.TailBytes, maxMemoryLimitBytes), GoLimit: goLimitAtStart, TinyBudgets: tinyBudgets(),
	}
	if c.memoryBytesUnset {
		s.ShardBytes = 0
	}
	shards := c.Shards
	if shards <= 0 && c.MemoryBytes > 0 && c.JournalFileBytes > 0 && c.JournalMaxFiles > 0 { // Validate refuses others
		shards = c.NewShards()
	}
	return memlimit.New(hostMemory, s, max(shards, 1))
}

func (c *Config) checkMemoryLimit() error {
	if c.MemoryLimitBytes < 0 || c.MemoryLimitBytes > maxMemoryLimitBytes {
		return fmt.Errorf("memory_limit_bytes is %d: use a size such as 1GiB, or 0 for the container's or host's memory",
			c.MemoryLimitBytes)
	}
	return c.MemoryPlan().Check()
}
