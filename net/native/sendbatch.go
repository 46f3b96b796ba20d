package native

import (
	"log/slog"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/net/native/internal/sendring"
)

// sendBatchBytes is the size at which a batch is sent, even if it has space for more connections.
const sendBatchBytes = 128 << 10

// FlushAll implements the engine's BatchFlusher: the direct writes of many connections share a system call.
func (c *conn) FlushAll(clients []port.Client) {
	batch := c.srv.sendBatches.get()
	for _, client := range clients {
		if ours, ok := client.(*conn); ok && batch != nil {
			batch.add(ours)
		} else {
			client.Flush()
		}
	}
	if batch != nil {
		batch.send()
		c.srv.sendBatches.idle <- batch
	}
}

// ringSender is the interface of sendring.Ring, which tests replace.
type ringSender interface {
	Send([]sendring.Send) error
	Close()
}

// sendBatchPool is a pool of batches for the threads that flush. A thread that gets none writes to each socket
// separately.
type sendBatchPool struct {
	idle       chan *sendBatch
	batchCount int
}

// open creates n batches, or as many as the system allows.
func (p *sendBatchPool) open(n int, log *slog.Logger) {
	for p.idle = make(chan *sendBatch, n); p.batchCount < n; p.batchCount++ {
		ring, err := sendring.New()
		if err != nil {
			log.Debug("sending to clients without io_uring", "error", err)
			return
		}
		p.idle <- &sendBatch{ring: ring}
	}
}

// get returns a batch, which the caller must put back into idle, or nil if no usable one is idle.
func (p *sendBatchPool) get() *sendBatch {
	select {
	case b := <-p.idle:
		if b.err == nil {
			return b
		}
		p.idle <- b
	default:
	}
	return nil
}

// close waits for the batches that are in use, and closes all rings.
func (p *sendBatchPool) close() {
	for range p.batchCount {
		(<-p.idle).ring.Close()
	}
}

// sendBatch collects the output of connections. It holds their writeMu from add until send returns.
type sendBatch struct {
	ring    ringSender
	err     error  // the ring has failed
	data    []byte // what goes on the wire, for one connection after another
	sends   []sendring.Send
	members []batchMember // one for each of sends
}

type batchMember struct {
	conn         *conn
	batchedBytes int // bytes of its output queue that are in the batch
}

// add is like conn.Flush, but defers the direct write until send.
func (b *sendBatch) add(c *conn) {
	if c.postedToLoop.Load() || c.sendBatchMembership.postponeFlush() {
		return
	}
	var iovs [maxDirectWriteIovecs]unix.Iovec
	iov, n, ok := c.beginDirectWrite(iovs[:0])
	if !ok {
		c.postToLoop()
		return
	}
	if n == 0 {
		c.writeMu.Unlock()
		return
	}
	c.sendBatchMembership.enter()
	start := len(b.data)
	if c.tls == nil {
		for _, v := range iov {
			b.data = append(b.data, unsafe.Slice(v.Base, v.Len)...)
		}
	} else if sealed, err := c.tls.write(b.appendTLSRecords, iov); err != nil {
		n = sealed
		c.sendBatchMembership.postponeFlush() // the next write gets the error again
	}
	b.sends = append(b.sends, sendring.Send{FD: c.fd, Data: b.data[start:]})
	b.members = append(b.members, batchMember{c, n})
	if len(b.sends) == sendring.Size || len(b.data) >= sendBatchBytes {
		b.send()
	}
}

func (b *sendBatch) appendTLSRecords(records []byte) (int, error) {
	b.data = append(b.data, records...)
	return len(records), nil
}

// send writes the batch. Bytes that a socket does not accept are left to the connection's event loop.
func (b *sendBatch) send() {
	if len(b.sends) == 0 {
		return
	}
	b.err = b.ring.Send(b.sends)
	var owners [maxDirectWriteIovecs]port.Releaser
	for i, s := range b.sends {
		c, sentBytes, rest := b.members[i].conn, b.members[i].batchedBytes, s.Data[s.Sent:]
		if c.tls == nil {
			sentBytes = s.Sent
		} else if len(rest) > 0 {
			c.tls.takeBackUnsent(rest, sentBytes)
			sentBytes = 0
		}
		c.dequeueSentBytes(sentBytes, &c.srv.sentBytes.borrowed, owners[:0])
		postponed := c.sendBatchMembership.leave()
		c.writeMu.Unlock()
		if len(rest) > 0 {
			c.postToLoop()
		} else if postponed {
			c.Flush()
		}
	}
	clear(b.members)
	b.data, b.sends, b.members = b.data[:0], b.sends[:0], b.members[:0]
}

// sendBatchMembership says whether a connection is in a sendBatch. Its event loop must not wait for writeMu then,
// which would delay all of its connections until the whole batch is sent.
type sendBatchMembership struct{ state atomic.Uint32 }

const (
	outsideBatch = iota
	inBatch
	flushAfterBatch
)

func (s *sendBatchMembership) enter() { s.state.Store(inBatch) }

// postponeFlush reports whether the connection is in a batch, which will then flush it again.
func (s *sendBatchMembership) postponeFlush() bool {
	state := s.state.Load()
	return state == flushAfterBatch || (state == inBatch && s.state.CompareAndSwap(inBatch, flushAfterBatch))
}

// leave reports whether a flush was postponed.
func (s *sendBatchMembership) leave() bool { return s.state.Swap(outsideBatch) == flushAfterBatch }
