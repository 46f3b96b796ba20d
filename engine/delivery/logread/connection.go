package logread

import "container/list"

const (
	// maxConnectionReadBytes is how much the disk reads for one connection may ask for before its next fetch waits.
	// Their results are sent even if the client has stopped reading, and then occupy read buffers.
	maxConnectionReadBytes = 4 << 20
	// minReadCostBytes is the least that a read counts for, because the store reads whole blocks.
	minReadCostBytes = 128 << 10
)

// connection is what the FETCH frames of one client share. A fetch that has something to send is blocked while the
// connection is congested or has too many reads in progress. Blocked fetches continue in the order of their arrival.
//
// The fetches of a Watcher have no connection, because their listener has reserved memory for their results.
type connection struct {
	sink       Sink
	partitions map[*Partition]struct{} // those with an open fetch
	readBytes  int
	blocked    list.List // of *fetch
}

// allows reports whether f may send or read now. c may be nil.
func (c *connection) allows(f *fetch, needsRead bool) bool {
	switch {
	case c == nil:
		return true
	case c.sink.Congested():
		return false
	case c.readBytes >= maxConnectionReadBytes:
		return !needsRead // the blocked fetches wait for the disk, so f takes nothing from them
	default:
		return c.blocked.Len() == 0 || c.blocked.Front() == f.placeInBlocked
	}
}

// nextToUnblock returns the oldest blocked fetch if it may continue, and otherwise nil. c may be nil.
func (c *connection) nextToUnblock() *fetch {
	if c == nil || c.blocked.Len() == 0 {
		return nil
	}
	if f := c.blocked.Front().Value.(*fetch); c.allows(f, true) {
		return f
	}
	return nil
}

// addReads counts reads of f that have begun, or that have ended if n is negative. c may be nil.
func (c *connection) addReads(f *fetch, n int) {
	if c != nil {
		c.readBytes += n * max(f.readRequest.MaxBytes, minReadCostBytes)
	}
}
