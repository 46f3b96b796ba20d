package kafka

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine"
)

// readAheadLifetime is how long a connection keeps what it has read ahead.
const readAheadLifetime = time.Second

// readAhead holds the batches for the Fetch that a consumer with a backlog is expected to send next. A Kafka client
// fetches again only after it has decoded a response. Without reading ahead, the broker would be idle while the client
// decodes, and the client while the broker reads.
type readAhead struct {
	engine         *engine.Engine
	byPartition    map[partitionKey]prefetchedBatches
	reservedMemory reservation
	// partitionCount is how many partitions the latest read-ahead had.
	partitionCount int
}

// prefetchedBatches holds one partition's batches that were read ahead. The field from is the sequence at which the
// read began, and next is the sequence after the batches.
type prefetchedBatches struct {
	batches    *batchList
	from, next uint64
	// fillsPartitionLimit is set if no further read of the partition fits in the response.
	fillsPartitionLimit bool
	readUncommitted     bool
}

// respondToFetch writes a Fetch response. While it is being written, respondToFetch reads ahead for the next Fetch if
// it can predict that request.
func (c *conn) respondToFetch(h requestHeader, resp *kmsg.FetchResponse) error {
	partitions := 0
	for _, t := range resp.Topics {
		partitions += len(t.Partitions)
	}
	f, headerBytes := &c.fetcher, max(4096, partitions*encodedPartitionBytes)
	c.chargeAsResponse(bufferCapacity(headerBytes) + partitions*reportedPartitionBytes +
		len(f.partitionFetches)*activePartitionBytes)
	copiedBytes, pieceCount := measureBatches(f.partitionFetches)
	buf := getBuffer(headerBytes + copiedBytes)
	defer putBuffer(buf)
	pieces := encodeFetch(pieceLists.get(pieceCount), buf, h, resp, f.partitionFetches)
	defer pieceLists.put(pieces)
	c.transfer.begin(c, sending, c.accounts[forFetch])
	defer c.transfer.end()
	out := fetchWriter{s: c.s, netConn: c.netConn, response: &f.responseBuilder, unsentPieces: pieces}
	c.socket.buffers.CountWrite(out.unsentBytes())
	if !c.s.opts.Sendfile {
		out.fileVerifier = &f.fileVerifier
	}
	if next := f.predictNextReads(); len(next) > 0 && c.Session.ConsumeDelay() <= 0 {
		return c.writeAndReadAhead(out, next)
	}
	defer f.sendTimer.noteWritten(c.s.opts.SendWaits)
	return out.write()
}

// writeAndReadAhead performs the reads in next while another goroutine writes the current response.
func (c *conn) writeAndReadAhead(out fetchWriter, next []partitionFetch) error {
	current := c.fetcher.responseBuilder
	defer current.release()
	out.response = &current
	written := make(chan error, 1)
	go func() {
		err := out.write()
		c.fetcher.sendTimer.noteWritten(c.s.opts.SendWaits)
		c.transfer.end() // a slow read-ahead is not the client's stall
		written <- err
	}()
	c.fetcher.responseBuilder = responseBuilder{
		partitionFetches: next, minBytes: current.minBytes, maxBytes: current.maxBytes,
		reservedMemory: reservation{account: c.accounts[forReadAhead]},
	}
	c.readAhead()
	select {
	case err := <-written:
		return err
	case <-time.After(readAheadLifetime):
		c.prefetched.discard()
		return <-written
	}
}

// predictNextReads returns the reads that the next request will need, or nil if they cannot be predicted.
func (g *responseBuilder) predictNextReads() (next []partitionFetch) {
	total := 0
	for i := range g.partitionFetches {
		p := &g.partitionFetches[i]
		if p.atEnd {
			continue
		}
		// The next response cannot be predicted if the partitions' limits add up to more than the response's limit,
		// because the client's order then decides which partitions get space. Nor can it if batches are oversized,
		// because such a batch is sent only if it comes first.
		limit := min(p.maxBytes, g.maxBytes)
		if total += limit; total > g.maxBytes || !p.hasRecords() || p.batches.Len() > limit {
			return nil
		}
		next = append(next, partitionFetch{result: new(kmsg.FetchResponseTopicPartition), read: p.read,
			firstSequence: p.read.From, bytesLeft: limit})
	}
	return next
}

// readAhead reads the partitions that the next Fetch is expected to ask for, which the caller has put in
// c.fetcher.partitionFetches. It moves the batches to c.prefetched.
func (c *conn) readAhead() {
	f := &c.fetcher
	c.readAvailable() // errors are ignored: the next Fetch runs into them again
	a := &c.prefetched
	a.partitionCount = len(f.partitionFetches)
	if a.byPartition == nil {
		a.byPartition = make(map[partitionKey]prefetchedBatches, a.partitionCount)
	}
	for i := range f.partitionFetches {
		if p := &f.partitionFetches[i]; p.hasRecords() {
			a.byPartition[p.key()], p.batches = prefetchedBatches{p.batches, p.firstSequence, p.read.From,
				p.bytesLeft == 0, p.read.Uncommitted}, nil
		}
	}
	a.engine, a.reservedMemory, f.reservedMemory = c.View.Engine, f.reservedMemory, reservation{}
}

// useReadAhead moves prefetched batches into the response if they begin at the requested offset and fit. It discards
// all other prefetched batches.
func (c *conn) useReadAhead() {
	f, a := &c.fetcher, &c.prefetched
	defer a.discard()
	if len(a.byPartition) == 0 || a.engine != c.View.Engine || c.Session.ConsumeDelay() > 0 {
		return
	}
	var expected []*partitionFetch
	for i := range f.partitionFetches {
		if p := &f.partitionFetches[i]; a.byPartition[p.key()].from == p.firstSequence &&
			a.byPartition[p.key()].readUncommitted == p.read.Uncommitted {
			expected = append(expected, p)
		}
	}
	// The high watermark and the start of the log may have moved since the batches were read.
	c.readLogOffsets(expected)
	for _, p := range expected {
		run, ok := a.byPartition[p.key()]
		p.read.From = p.firstSequence
		if !ok || p.read.Code != 0 || p.read.Result.Oldest > run.from {
			continue
		}
		if size := run.batches.Len(); size <= min(p.bytesLeft, f.maxBytes-f.batchBytes) &&
			f.reserveAtLeast(f.batchBytes+size) {
			delete(a.byPartition, p.key())
			p.setResultOffsets()
			p.batches, p.read.From = run.batches, run.next
			p.atEnd = run.next > p.read.Result.Last
			f.batchBytes += size
			p.bytesLeft -= size
			if run.fillsPartitionLimit {
				p.bytesLeft = 0
			}
		}
	}
}

func (a *readAhead) discard() {
	for _, run := range a.byPartition {
		run.batches.release()
	}
	clear(a.byPartition)
	if a.partitionCount > keptFetchListLen { // a cleared map keeps its memory
		a.byPartition = nil
	}
	a.reservedMemory.release()
	a.engine = nil
}
