package main

import (
	"context"
	"os"
	"runtime"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/net/admin"
	"github.com/mortarmq/mortarmq/net/client"
)

// File descriptors that neither segment files nor client connections may take.
const (
	// processFiles covers the standard streams, the runtime, the directory lock, listeners, and the 16 connections that
	// may be in the middle of a refusal.
	processFiles = 32
	// loopFiles covers an event loop's poller and wake-up descriptors, and its sendfile workers.
	loopFiles = 6
	// shardFiles covers, besides the journal files, a shard's rings, its checkpoint, 16 sendfile ranges, and the files that its reads and writes are opening.
	shardFiles = 80
	// peerFiles covers the node's state files, six lanes and 64 handshakes in progress.
	peerFiles = 80
)

const (
	// minSegmentFiles is the least that the engine gives each shard.
	minSegmentFiles = 64
	// minClientFiles keeps a broker usable under a limit that is too low for its worst case.
	minClientFiles = 48
	// minAdminFiles is the lowest connection limit of the admin port.
	minAdminFiles = 16
	// maxFileLimit stands in for an unlimited RLIMIT_NOFILE.
	maxFileLimit = 1 << 22
)

// fileBudget divides the process's file descriptors.
type fileBudget struct{ reserved, segments, admin, clients int }

func (b fileBudget) total() int { return b.reserved + b.segments + b.admin + b.clients }

// fileBudget returns shares that add up to limit, or to more if the limit is too low.
func (c *Config) fileBudget(limit, shards int) fileBudget {
	b := fileBudget{
		reserved: processFiles + c.EventLoops*loopFiles + shards*(shardFiles+c.JournalMaxFiles),
		segments: max(segmentShare(limit), shards*minSegmentFiles),
		admin:    adminShare(limit),
	}
	if c.clustered() {
		b.reserved += peerFiles
	}
	b.clients = max(limit-b.reserved-b.segments-b.admin, minClientFiles)
	return b
}

// segmentShare is how many descriptors the engine may divide among its shards for segment files.
func segmentShare(limit int) int { return max(min(limit, 1<<20)/8, minSegmentFiles) }

// adminShare is how many connections the admin port may have.
func adminShare(limit int) int { return min(max(limit/8, minAdminFiles), admin.MaxConnections) }

func fileLimit() int {
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		return 1024 // the usual default
	}
	return int(min(limit.Cur, maxFileLimit))
}

// setProcs gives the scheduler a processor for each goroutine that spends its life in a system call: a shard, its store, its delivery loop,
// and the coordinator. With as many processors as cores they compete for them each time a call returns, and the scheduler's monitor
// has to take processors away from blocked threads; measured on 2 cores, that is a third of the CPU time of a lone
// publish. A GOMAXPROCS in the environment is left as it is.
func setProcs(shards int) {
	if os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(thisHost.cores + 3*max(shards, 1) + 1)
	}
}

// shards returns how many shards the open data directory has, or 0 while a new node waits to learn that from its cluster.
func (b *broker) shards() int {
	if b.node == nil {
		return b.engine.Shards()
	}
	_, logs := b.node.Identity()
	return logs
}

// fitResources sizes the scheduler and the client port for the real number of shards, which the configuration may leave out or, on a node
// that joins a cluster, contradict.
func (b *broker) fitResources(ctx context.Context, srv *client.Server) {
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
func (b *broker) tryFit(srv *client.Server) bool {
	shards, limit := b.shards(), fileLimit()
	if shards == 0 {
		return false
	}
	setProcs(shards)
	budget := b.config.fileBudget(limit, shards)
	connections := srv.SetDescriptorBudget(b.shareFiles(budget.clients))
	b.log.Info("resources assigned", logevent.BrokerResources.Attr(), "shards", shards, "event_loops", b.config.EventLoops, "gomaxprocs", runtime.GOMAXPROCS(0),
		"file_limit", limit, "reserved_files", budget.reserved, "segment_files", budget.segments, "max_connections", connections,
		"max_admin_connections", budget.admin)
	if budget.total() > limit {
		b.log.Warn("the open-file limit is too low; raise it with ulimit -n or LimitNOFILE", logevent.BrokerFileLimitLow.Attr(),
			"file_limit", limit, "needed", budget.total())
	}
	return true
}
