package config

import (
	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/net/admin"
)

// File descriptors that neither segment files nor client connections may take.
const (
	// processFiles covers the standard streams, the runtime, the directory lock, listeners, and the 16 connections that
	// may be in the middle of a refusal.
	processFiles = 32
	// loopFiles covers an event loop's poller and wake-up descriptors, its sendfile workers and a ring for sends.
	loopFiles = 7
	// shardFiles covers a shard's rings, checkpoint, 16 sendfile ranges and files being opened, but not its journal.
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

// FileBudget divides the process's file descriptors.
type FileBudget struct{ Reserved, Segments, Admin, Clients int }

// Total returns the sum of the shares.
func (b FileBudget) Total() int { return b.Reserved + b.Segments + b.Admin + b.Clients }

// FileBudget returns shares that add up to limit, or to more if the limit is too low.
func (c *Config) FileBudget(limit, shards int) FileBudget {
	b := FileBudget{
		Reserved: processFiles + c.EventLoops*loopFiles + shards*(shardFiles+c.JournalMaxFiles),
		Segments: max(segmentShare(limit), shards*minSegmentFiles),
		Admin:    AdminShare(limit),
	}
	if c.Clustered() {
		b.Reserved += peerFiles
	}
	b.Clients = max(limit-b.Reserved-b.Segments-b.Admin, minClientFiles)
	return b
}

// segmentShare is how many descriptors the engine may divide among its shards for segment files.
func segmentShare(limit int) int { return max(min(limit, 1<<20)/8, minSegmentFiles) }

// AdminShare is how many connections the admin port may have.
func AdminShare(limit int) int { return min(max(limit/8, minAdminFiles), admin.MaxConnections) }

// FileLimit returns the process's open-file limit.
func FileLimit() int {
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		return 1024 // the usual default
	}
	return int(min(limit.Cur, maxFileLimit))
}
