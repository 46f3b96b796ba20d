// Package memlimit divides a broker's memory limit among its shards, Go's heap and the budgets of its clients.
package memlimit

import (
	"fmt"
	"math"
)

const mib = 1 << 20

// docs/reference/memory.md explains these sizes.
const (
	// The default limit leaves 1/marginDivisor of a cgroup's, and at least minMarginBytes, for sockets and the page cache.
	marginDivisor  = 16
	minMarginBytes = 32 * mib
	// overheadBytes is for the program's code, its threads and its rings.
	overheadBytes = 40 * mib
	// minShardBytes fits recovery and the largest round. DefaultShardBytes is enough for any load.
	minShardBytes     = 96 * mib
	DefaultShardBytes = 384 * mib
	// A heap of minHeapBytes serves a light load. One of safeHeapBytes also holds crowds with the largest messages.
	minHeapBytes  = 64 * mib
	safeHeapBytes = 320 * mib
	// Clients get clientPercent of the heap. The rest is for the broker's state, and for garbage between collections.
	clientPercent   = 40
	tinyClientBytes = 32 << 10
)

// Host is the memory of a machine, and the limit of the process's cgroup. Either is math.MaxInt64 if there is none.
type Host struct{ Installed, Cgroup int64 }

// Available returns what the process can use before the kernel kills it.
func (h Host) Available() int64 { return min(h.Installed, h.Cgroup) }

// Settings are what the user has chosen, in bytes. 0 means not set.
type Settings struct {
	// Limit is memory_limit_bytes, ShardBytes is memory_bytes, TailBytes is tail_bytes, and GoLimit is GOMEMLIMIT.
	Limit, ShardBytes, TailBytes, GoLimit int64
	// TinyBudgets leaves the clients only tinyClientBytes, so that a test's few messages fill every budget.
	TinyBudgets bool
}

// Source says where a limit comes from.
type Source string

// The sources, in the order of their precedence.
const (
	FromSetting Source = "memory_limit_bytes"
	FromCgroup  Source = "cgroup"
	FromHost    Source = "host"
)

// Plan is a division of the memory limit. Its sizes are in bytes.
type Plan struct {
	Limit  int64
	Source Source
	Shards int
	// ShardBytes is the off-heap memory of each shard.
	ShardBytes int64
	// HeapBytes is Go's soft limit, unless GOMEMLIMIT is set. ClientBytes is the part that the budgets share.
	HeapBytes, ClientBytes int64

	// shardTargetBytes is what ShardBytes would be after a restart, or 0 if the limit has never changed.
	shardTargetBytes int64

	host     Host
	settings Settings
}

// New divides the memory of a broker with the given number of shards.
func New(h Host, s Settings, shards int) Plan {
	p := Plan{Limit: h.Installed, Source: FromHost, Shards: shards, ShardBytes: s.ShardBytes, host: h, settings: s}
	if s.Limit > 0 {
		p.Limit, p.Source = s.Limit, FromSetting
	} else if h.Cgroup < h.Installed {
		p.Limit, p.Source = max(h.Cgroup-margin(h.Cgroup), h.Cgroup/2), FromCgroup
	}
	if p.ShardBytes == 0 {
		// The shards get half of what exceeds the least safe limit. The tail cache may be half of a shard's memory.
		spare := max(p.Limit-overheadBytes-safeHeapBytes-int64(shards)*minShardBytes, 0)
		p.ShardBytes = (minShardBytes + spare/2/int64(shards)) / mib * mib
		p.ShardBytes = min(max(p.ShardBytes, 2*s.TailBytes), DefaultShardBytes)
	}
	return p.WithShards(shards)
}

func margin(cgroupLimit int64) int64 { return max(cgroupLimit/marginDivisor, minMarginBytes) }

// ReceiveAllowance is what the sockets' receive buffers may borrow together.
func (p Plan) ReceiveAllowance() int64 { return margin(p.Limit) }

// WithShards returns the plan for another number of shards, each of which keeps its size.
func (p Plan) WithShards(shards int) Plan {
	p.Shards = shards
	// Shards that do not fit rarely fill all their memory, so they do not starve the heap.
	p.HeapBytes = max(p.Limit-p.offHeapBytes(), min(p.Limit/3, safeHeapBytes), minHeapBytes)
	heap := p.HeapBytes
	if p.settings.GoLimit > 0 {
		heap = min(heap, max(p.settings.GoLimit, safeHeapBytes))
	}
	p.ClientBytes = heap / 100 * clientPercent
	if p.settings.TinyBudgets {
		p.ClientBytes = tinyClientBytes
	}
	return p
}

// withCgroupLimit returns the plan for another limit of the cgroup. Running shards cannot change their size.
func (p Plan) withCgroupLimit(limit int64) Plan {
	next := New(Host{Installed: p.host.Installed, Cgroup: limit}, p.settings, p.Shards)
	next.shardTargetBytes = next.ShardBytes
	next.ShardBytes = p.ShardBytes
	return next.WithShards(p.Shards)
}

func (p Plan) offHeapBytes() int64 { return overheadBytes + int64(p.Shards)*p.ShardBytes }

// maxHeapBytes returns the heap that fills the container while the shards use half of their memory.
func (p Plan) maxHeapBytes() int64 {
	if p.host.Cgroup >= p.host.Installed {
		return math.MaxInt64
	}
	return p.host.Cgroup - overheadBytes - int64(p.Shards)*p.ShardBytes/2
}

// Check refuses a limit that the user has set below what a light load needs.
func (p Plan) Check() error {
	if needed := overheadBytes + int64(p.Shards)*minShardBytes + minHeapBytes; p.Source == FromSetting && p.Limit < needed {
		return fmt.Errorf("memory_limit_bytes is %s, and a broker with %s needs at least %s: raise it, or remove the setting",
			formatSize(p.Limit), p.shardsText(), formatSize(needed))
	}
	return nil
}

// Warning says why a crowd of clients could take the broker beyond its limit, and what to change. Both are empty if the
// settings fit.
func (p Plan) Warning() (problem, remedy string) {
	needed := p.offHeapBytes() + safeHeapBytes
	switch {
	case p.Source == FromSetting && p.Limit > p.host.Available():
		return fmt.Sprintf("memory_limit_bytes is %s, but the host or container has only %s", formatSize(p.Limit),
			formatSize(p.host.Available())), "lower it, or remove the setting"
	case p.Limit < needed:
		return fmt.Sprintf("the memory limit of %s is too small for a heavy load on %s of %s", formatSize(p.Limit),
			p.shardsText(), formatSize(p.ShardBytes)), p.remedyForSmallLimit(needed)
	case p.settings.GoLimit > p.HeapBytes:
		return fmt.Sprintf("GOMEMLIMIT is %s, but the memory limit of %s leaves only %s for the heap",
			formatSize(p.settings.GoLimit), formatSize(p.Limit), formatSize(p.HeapBytes)), "unset GOMEMLIMIT"
	default:
		return "", ""
	}
}

func (p Plan) remedyForSmallLimit(needed int64) string {
	var remedy string
	switch p.Source {
	case FromSetting:
		remedy = "raise memory_limit_bytes to " + formatSize(needed)
	case FromCgroup:
		withMargin := max(needed+minMarginBytes, needed+needed/(marginDivisor-1)+1)
		remedy = "raise the container's memory limit to " + formatSize(withMargin)
	case FromHost:
		remedy = "use a host with at least " + formatSize(needed)
	}
	switch fitting := New(p.host, Settings{Limit: p.settings.Limit}, p.Shards); {
	case p.Limit < fitting.offHeapBytes()+safeHeapBytes:
		return remedy
	case p.settings.ShardBytes > 0:
		return remedy + ", or remove the setting memory_bytes"
	case p.settings.TailBytes > 0:
		return remedy + ", or remove the setting tail_bytes"
	default:
		return remedy + ", or restart the broker, which then makes its shards smaller"
	}
}

func (p Plan) shardsText() string {
	if p.Shards == 1 {
		return "1 shard"
	}
	return fmt.Sprint(p.Shards, " shards")
}

// formatSize writes a size as settings accept it. It rounds up, so that advice suffices.
func formatSize(bytes int64) string {
	if bytes < mib {
		return fmt.Sprint(bytes, " bytes")
	}
	return fmt.Sprint((bytes-1)/mib+1, "MiB")
}
