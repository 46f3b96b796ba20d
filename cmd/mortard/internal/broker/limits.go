package broker

import (
	"context"
	"os"
	"runtime"
	"time"

	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/net/native"
)

// setProcs gives the scheduler a processor for each goroutine that spends its life in a system call: a shard, its store, its delivery loop,
// and the coordinator. With as many processors as cores they compete for them each time a call returns, and the scheduler's monitor
// has to take processors away from blocked threads; measured on 2 cores, that is a third of the CPU time of a lone
// publish. A GOMAXPROCS in the environment is left as it is.
func setProcs(shards int) {
	if os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(config.Cores() + 3*max(shards, 1) + 1)
	}
}

// fitResources sizes the scheduler and the client port for the real number of shards, which the configuration may leave out or, on a node
// that joins a cluster, contradict.
func (b *broker) fitResources(ctx context.Context, srv *native.Server) {
	if b.tryFit(srv) {
		return
	}
	go func() {
		for ctx.Err() == nil && !b.source.stopping.Load() && !b.tryFit(srv) {
			time.Sleep(100 * time.Millisecond)
		}
	}()
}

// tryFit reports false, and changes nothing, while the number of shards is unknown.
func (b *broker) tryFit(srv *native.Server) bool {
	shards, limit := b.backend.shardCount(), config.FileLimit()
	if shards == 0 {
		return false
	}
	setProcs(shards)
	b.source.memory.fitShards(shards)
	budget := b.config.FileBudget(limit, shards)
	connections := srv.SetDescriptorBudget(b.shareDescriptors(budget.Clients))
	b.log.Info("resources assigned", logevent.BrokerResources.Attr(), "shards", shards, "event_loops", b.config.EventLoops, "gomaxprocs", runtime.GOMAXPROCS(0),
		"file_limit", limit, "reserved_files", budget.Reserved, "segment_files", budget.Segments, "max_connections", connections,
		"max_admin_connections", budget.Admin)
	if budget.Total() > limit {
		b.log.Warn("the open-file limit is too low; raise it with ulimit -n or LimitNOFILE", logevent.BrokerFileLimitLow.Attr(),
			"file_limit", limit, "needed", budget.Total())
	}
	return true
}
