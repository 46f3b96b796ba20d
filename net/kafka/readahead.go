package kafka

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine"
)

// readAheadFor is how long a connection keeps what it has read ahead.
const readAheadFor = time.Second

// readAhead holds the batches for the Fetch that a consumer with a backlog is expected to send next. A Kafka client asks for more only after it
// has decoded a response, so the broker and the client would otherwise take turns.
type readAhead struct {
	engine *engine.Engine
	runs   map[partitionKey]batchRun
	held   charge
}

// batchRun is the Kafka batches that answer a read at sequence from. next is the sequence after them.
type batchRun struct {
	batches    *batchList
	from, next uint64
	// full is set if the run left no room for another read.
	full        bool
	uncommitted bool
}

// respondToFetch writes a response, and meanwhile reads what follows it.
func (c *conn) respondToFetch(h header, resp *kmsg.FetchResponse) error {
	buf := getBuffer(4096)
	defer putBuffer(buf)
	sending, next := c.fetcher.gathering, c.fetcher.following()
	out := fetchWriter{s: c.s, nc: c.nc, response: &sending, frame: encodeFetch(buf, h, resp, sending.parts)}
	if !c.s.opts.Sendfile {
		out.verifier = &c.fetcher.verifier
	}
	if len(next) == 0 || c.Session.ConsumeDelay() > 0 {
		return out.write()
	}
	defer sending.release()
	written := make(chan error, 1)
	go func() { written <- out.write() }()
	c.fetcher.gathering = gathering{
		parts: next, minimum: sending.minimum, limit: sending.limit, held: charge{budget: c.s.memory.readAhead},
	}
	c.readAhead()
	select {
	case err := <-written:
		return err
	case <-time.After(readAheadFor):
		c.ahead.discard()
		return <-written
	}
}

// following returns the reads that the next request will need, or nil if they cannot be predicted.
func (g *gathering) following() (next []fetchPart) {
	total := 0
	for i := range g.parts {
		p := &g.parts[i]
		if p.atEnd {
			continue
		}
		// When partitions compete for room, the client decides whose turn is next. An oversized batch is served only if it comes first.
		room := min(p.maxBytes, g.limit)
		if total += room; total > g.limit || !p.hasRecords() || p.batches.Len() > room {
			return nil
		}
		next = append(next, fetchPart{out: new(kmsg.FetchResponseTopicPartition), read: p.read, first: p.read.From, room: room})
	}
	return next
}

// readAhead reads the fetcher's parts and keeps the result.
func (c *conn) readAhead() {
	f := &c.fetcher
	c.readAvailable() // the next request meets any error again
	a := &c.ahead
	if a.runs == nil {
		a.runs = map[partitionKey]batchRun{}
	}
	for i := range f.parts {
		if p := &f.parts[i]; p.hasRecords() {
			a.runs[p.key()], p.batches = batchRun{p.batches, p.first, p.read.From, p.room == 0, p.read.Uncommitted}, nil
		}
	}
	a.engine, a.held, f.held = c.View.Engine, f.held, charge{}
}

// useReadAhead starts a planned response with the batches that fit it, and discards the others.
func (c *conn) useReadAhead() {
	f, a := &c.fetcher, &c.ahead
	defer a.discard()
	if len(a.runs) == 0 || a.engine != c.View.Engine || c.Session.ConsumeDelay() > 0 {
		return
	}
	var expected []*fetchPart
	for i := range f.parts {
		if p := &f.parts[i]; a.runs[p.key()].from == p.first && a.runs[p.key()].uncommitted == p.read.Uncommitted {
			expected = append(expected, p)
		}
	}
	// The high watermark may have moved since, and so may the start of the log.
	c.readExtents(expected)
	for _, p := range expected {
		run, ok := a.runs[p.key()]
		p.read.From = p.first
		if !ok || p.read.Code != 0 || p.read.Result.Oldest > run.from {
			continue
		}
		if size := run.batches.Len(); size <= min(p.room, f.limit-f.bytes) && f.hold(f.bytes+size) {
			delete(a.runs, p.key())
			p.reportExtent()
			p.batches, p.read.From = run.batches, run.next
			p.atEnd = run.next > p.read.Result.Last
			f.bytes += size
			p.room -= size
			if run.full {
				p.room = 0
			}
		}
	}
}

// expireReadAhead waits for the next request, and discards what was read ahead unless a Fetch arrives in time.
func (c *conn) expireReadAhead() {
	if len(c.ahead.runs) == 0 {
		return
	}
	c.readWithin(readAheadFor)
	if b, err := c.in.Peek(sizeLen + minRequestLen); err != nil || kmsg.Key(be.Uint16(b[sizeLen:])) != kmsg.Fetch {
		c.ahead.discard()
	}
}

func (a *readAhead) discard() {
	for _, run := range a.runs {
		run.batches.release()
	}
	clear(a.runs)
	a.held.release()
	a.engine = nil
}
