package engine

import (
	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/throttle"
	"github.com/mortarmq/mortarmq/internal/volume"
)

// ioBudgetsByShard returns each shard's I/O budgets for background work. Shards on the same file system share one set.
func (o *Options) ioBudgetsByShard(shards int) []*throttle.Device {
	budgets, byDevice := make([]*throttle.Device, shards), map[uint64]*throttle.Device{}
	for i := range budgets {
		var st unix.Stat_t
		// In a simulation all shards share one disk. A shard directory that does not exist yet will be created on the
		// device of the data directory.
		if !o.Stepped && unix.Stat(volume.Dir(o.DataDir, i), &st) != nil {
			_ = unix.Stat(o.DataDir, &st) // recovery reports the error
		}
		if byDevice[st.Dev] == nil {
			byDevice[st.Dev] = &throttle.Device{}
		}
		budgets[i] = byDevice[st.Dev]
	}
	return budgets
}
