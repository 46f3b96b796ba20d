package client

import (
	"bytes"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/panjf2000/gnet/v2"
	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
)

// phase is where a connection stands; it only moves forward.
type phase uint8

const (
	phaseConnecting phase = iota // no valid CONNECT yet
	phaseDenied                  // wrong token, the answer waits for AuthDelay
	phaseOpen                    // authenticated
	phaseClosing                 // reads nothing more; closes when the answers it owes have left
	phaseLinger                  // everything has left and our side is shut; waits for the client to close
)

// conn is one client connection. It implements coord.Client.
type conn struct {
	id        uint64
	addr      string // the client's
	transport string
	// outer is the socket of a WebSocket, whose relay stands between it and fd. It is nil on other connections.
	outer *net.TCPConn
	tls   *recordLayer // nil if fd carries plaintext
	srv   *Server
	loop  *loop
	gc    gnet.Conn // nil once gnet has closed it
	fd    int       // of gc, or a duplicate, see keepWriting; changed with both mutexes held

	proof proof

	// Set by CONNECT, before the engine learns of the connection. grants is nil if the session needs no checks.
	session       *access.Session
	grants        *grants
	followsRoutes bool
	loginErr      error // why CONNECT is refused, in phaseDenied

	// Of the loop.
	eof         bool // the client has shut its side; seen by readInto or decrypt
	kept        bool // fd is our own: gnet has closed its side
	phase       phase
	announced   bool   // the engine has seen a request, so it hears of the close
	polled      bool   // the poller knows the fd
	pulled      bool   // pull is set
	next        uint64 // number of the next request
	pull        uint64 // number of the last PULL
	interrupted uint64 // 1 + number of the last PULL that was interrupted
	v2          bool   // CONNECT has succeeded with protocol version 2
	part        partial
	held        heldQueue
	wheel       wheelEntry
	kernelQueue int // bytes that the kernel held for the client

	// Times on the server's clock.
	opened    time.Duration
	heard     time.Duration // end of the last complete frame
	partSince time.Duration // begin of the incomplete frame
	progress  time.Duration // the client last took bytes, or there were none
	sampled   time.Duration // kernelQueue was last looked at, while blocked
	unpin     time.Duration // when it is looked whether owners hold memory for the connection for too long, while blocked; 0: not yet
	pinned    uint64        // up to where the queue went when that was looked at last, see outQueue.passed
	until     time.Duration // end of phaseDenied, phaseClosing, phaseLinger

	// Of any goroutine.
	queued      atomic.Bool   // in the loop's list, or being served
	unblocked   atomic.Bool   // set by the poller
	head        atomic.Uint64 // copy of answers.head, for the loop
	outstanding atomic.Int64  // copy of out.bytes
	pulls       atomic.Int32
	mixed       atomic.Bool // see Mixed
	inStats     atomic.Bool // a STATS request is in progress
	evicted     atomic.Bool // the loop must close it at once, see loopCloser
	refused     atomic.Bool // final is set: the loop takes no more in
	login       atomic.Pointer[login]
	bytesIn     atomic.Uint64
	bytesOut    atomic.Uint64
	observers   observers
	uses        topicUses
	publishes   publishMark

	// direct: the connection is open, so that whoever flushes it may write to the socket, see tryWrite. writing is held
	// by whoever takes bytes off the queue; it is locked before mu. It guards blocked, which only the loop changes: the
	// socket is full, and the poller will say when it is not.
	direct  atomic.Bool
	writing sync.Mutex
	blocked bool
	batched batchState

	mu     sync.Mutex
	closed bool
	cut    bool // nothing more is queued: the last frame is there
	above  bool // outstanding was above coord.OutboundPause
	// final is the ERR that ends the connection, in phaseClosing at the latest; it answers request finalReq.
	final    []byte
	finalReq uint64
	counted  int // of out.copied, in srv.outbound
	answers  answerRing
	out      outQueue
	early    []early // subscriptions that the client does not know of yet
}

var _ coord.Client = (*conn)(nil)

// ID implements coord.Client.
func (c *conn) ID() uint64 { return c.id }

// Serial orders the opening of the connection among topic deletions, see coord.Topic.RefuseStale.
func (c *conn) Serial() uint64 { return c.id }

// Addr implements coord.Client.
func (c *conn) Addr() string { return c.addr }

// Pulls implements coord.Client.
func (c *conn) Pulls() *atomic.Int32 { return &c.pulls }

// Mixed reports whether the connection has published or read. Responses keep their order, so delivery does not delay
// the commit of such a connection's ACKs.
func (c *conn) Mixed() bool { return c.mixed.Load() }

// noteUse records a request for Mixed.
func (c *conn) noteUse(op protocol.Op) {
	switch op {
	case protocol.OpPub, protocol.OpPubBatch, protocol.OpTxPrepare, protocol.OpTxEnd, protocol.OpPull, protocol.OpFetch,
		protocol.OpPrefetched, protocol.OpQuery:
		if !c.mixed.Load() {
			c.mixed.Store(true)
		}
	default:
	}
}

// Outstanding implements coord.Client. It counts answers too: they share the socket. A connection whose deliveries
// are paused appears full.
func (c *conn) Outstanding() int {
	n := int(c.outstanding.Load())
	if c.pauseDeliveries() {
		return max(n, coord.OutboundPause+1)
	}
	return n
}

// Complete implements coord.Client.
func (c *conn) Complete(req uint64, frame []byte) {
	frame = c.observers.filter(req, frame)
	c.mu.Lock()
	if c.closed || c.cut {
		c.mu.Unlock()
		return
	}
	c.answer(req, frame)
	c.mu.Unlock()
}

// CompleteRun implements coord.Client.
func (c *conn) CompleteRun(req uint64, frames []byte, size int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if req != c.answers.head || c.final != nil || c.closed || c.cut {
		for ; len(frames) > 0 && !c.closed && !c.cut; req++ {
			c.answer(req, frames[:size])
			frames = frames[size:]
		}
		return
	}
	c.answers.skip(len(frames) / size)
	c.out.copyIn(frames)
	c.drain()
}

// CompleteLast implements coord.Client.
func (c *conn) CompleteLast(req uint64, frame []byte) {
	frame = c.observers.filter(req, frame)
	c.mu.Lock()
	if !c.closed && !c.cut {
		if c.final == nil || req < c.finalReq {
			c.final, c.finalReq = bytes.Clone(frame), req
		}
		c.refused.Store(true)
		c.direct.Store(false) // the loop must look at the connection
		c.answer(req, frame)
	}
	c.mu.Unlock()
}

// answer is Complete under the mutex.
func (c *conn) answer(req uint64, frame []byte) {
	r := &c.answers
	if req != r.head {
		r.put(req, frame)
		c.overtakes(req, frame)
		return
	}
	r.at(req).open(req)
	c.out.copyIn(frame)
	r.head++
	c.drain()
}

// drain passes on the answers whose turn has come.
func (c *conn) drain() {
	for !c.ended() && c.answers.pop(&c.out, c.srv.busyPub) {
		c.passed(c.answers.head - 1)
	}
	c.cut = c.ended()
	c.head.Store(c.answers.head)
	c.account()
}

// ended tells whether the last answer of the connection has been passed on.
func (c *conn) ended() bool { return c.final != nil && c.answers.head > c.finalReq }

// account publishes the size of the queue and keeps it in its bounds. It runs under the mutex after every append.
func (c *conn) account() {
	bytes, copied := c.toSend()
	c.outstanding.Store(int64(bytes))
	if bytes > coord.OutboundPause {
		c.above = true
	}
	c.count(outboundGrain)
	// One response, to BACKUP or STATS, may exceed MaxOutbound by itself: that does not make its client slow.
	if copied-c.out.largest > c.srv.opts.MaxOutbound || copied > minOutboundShare && c.srv.greedy(copied) {
		c.srv.slowClosed.Add(1)
		// The mutex is held, and who writes the log may block.
		go c.srv.warn(logevent.ClientTooSlow, "slow consumer disconnected: too much unread output", slog.String("remote", c.addr), slog.Int("unread_bytes", copied))
		c.last(protocol.CodeSlowConsumer, 0, "")
	}
}

// count adds what the queue's copied bytes have changed by to the sum of all connections, if that is at least grain. It
// runs under the mutex.
func (c *conn) count(grain int) {
	_, copied := c.toSend()
	if d := copied - c.counted; d >= grain || -d >= grain {
		c.counted += d
		c.srv.outbound.Add(int64(d))
	}
}

// greedy tells whether a connection with copied bytes has more than what all connections together have left: the
// threshold falls as the memory fills, so that the sum stays below the limit whatever the order in which they grow
// ("Dynamic queue length thresholds for shared-memory packet switches", Choudhury and Hahne 1998, with alpha 1).
func (s *Server) greedy(copied int) bool {
	return int64(copied) > s.opts.OutboundBytes-s.outbound.Load()
}

// Push implements coord.Client.
func (c *conn) Push(frames []byte) {
	c.chargeConsume(len(frames))
	c.mu.Lock()
	if !c.closed && !c.cut {
		c.queueOf(frames).copyIn(frames)
		c.account()
	}
	c.mu.Unlock()
}

// PushOwned implements coord.Client.
func (c *conn) PushOwned(frames []byte, owner coord.Releaser) {
	c.chargeConsume(len(frames))
	c.mu.Lock()
	gone := c.closed || c.cut
	if !gone {
		c.queueOf(frames).own(frames, owner)
		c.account()
	}
	c.mu.Unlock()
	if gone {
		owner.Release()
	}
}

// PushValue implements coord.Client: head is copied and value sent from where it lies, with nothing in between.
func (c *conn) PushValue(head, value []byte, owner coord.Releaser) {
	c.chargeConsume(len(head) + len(value))
	c.mu.Lock()
	gone := c.closed || c.cut
	if !gone {
		q := c.queueOf(head)
		q.copyIn(head)
		q.own(value, owner)
		c.account()
	}
	c.mu.Unlock()
	if gone {
		owner.Release()
	}
}

// Flush implements coord.Client.
func (c *conn) Flush() {
	// While the connection is queued the loop is going to look at it anyway: it clears the mark before it looks.
	if c.queued.Load() || c.batched.postpone() || c.tryWrite() {
		return
	}
	c.later()
}

// later has the loop look at the connection.
func (c *conn) later() {
	if c.queued.CompareAndSwap(false, true) {
		c.loop.post(c)
	}
}

// Shut implements coord.Client. Answers that are not ready are never sent.
func (c *conn) Shut(code protocol.ErrorCode, op protocol.Op, text string) {
	c.mu.Lock()
	if !c.closed && !c.cut {
		c.last(code, op, text)
	}
	c.mu.Unlock()
	c.Flush()
}

// last queues the connection's last frame, under the mutex; the loop closes the connection when it has left.
func (c *conn) last(code protocol.ErrorCode, op protocol.Op, text string) {
	c.end(protocol.AppendErr(nil, code, op, text))
}

func (c *conn) end(frame []byte) {
	c.cut = true
	c.out.copyIn(frame)
	c.outstanding.Store(int64(c.out.bytes))
}

// The rest of this file runs on the loop.

// request returns the number of the next request.
func (c *conn) request() uint64 {
	if c.next-c.head.Load() >= uint64(len(c.answers.slots)) { // the slice itself changes on the loop only
		c.mu.Lock()
		if c.next-c.answers.head >= uint64(len(c.answers.slots)) {
			c.answers.grow()
		}
		c.mu.Unlock()
	}
	req := c.next
	c.next++
	return req
}

// pending is the number of requests whose answers have not been queued.
func (c *conn) pending() int { return int(c.next - c.head.Load()) }

// reading reports whether frames are still taken in.
func (c *conn) reading() bool { return c.phase == phaseConnecting || c.phase == phaseOpen }

// refuse answers what the client did wrong, in its turn, and closes the connection behind that.
func (c *conn) refuse(code protocol.ErrorCode, op protocol.Op, text string) {
	c.interruptPulls()
	c.CompleteLast(c.request(), protocol.AppendErr(nil, code, op, text))
	c.closing(c.loop.now + c.srv.opts.AnswerGrace)
}

// closing stops the intake. What is owed leaves, until at the latest.
func (c *conn) closing(until time.Duration) {
	if c.phase >= phaseClosing {
		return
	}
	c.phase = phaseClosing
	c.direct.Store(false) // the loop must see the last byte leave
	c.until = until
	c.part.drop()
}

// write sends what is queued and moves a closing connection along. It reports false when the connection is to be
// destroyed.
func (c *conn) write() bool {
	if c.batched.postpone() {
		return true
	}
	c.writing.Lock()
	if c.blocked && c.unblocked.Swap(false) {
		c.blocked = false
	}
	ok, empty, cut := c.send()
	c.writing.Unlock()
	if !ok {
		return false
	}
	if cut {
		c.closing(c.loop.now + c.srv.opts.Linger)
	} else if c.refused.Load() {
		c.closing(c.loop.now + c.srv.opts.AnswerGrace)
	}
	if c.phase == phaseClosing && empty && cut {
		c.phase = phaseLinger
		c.until = c.loop.now + c.srv.opts.Linger
		// Closing now would answer bytes that the client is still sending with a reset, and a reset throws away what
		// the client has not read yet: the error it should see. So only our side closes, and the loop goes on
		// throwing away what comes until the client closes too; it may have done so.
		return !c.kept && shutdownWrite(c.fd)
	}
	return true
}

// send writes until the queue is empty, the socket is full or the connection's turn is over, with the writing mutex held.
// ok is false when the socket is broken; cut says that nothing more will be queued.
func (c *conn) send() (ok, empty, cut bool) {
	l := c.loop
	left := turnBytes
	for {
		var n int
		c.mu.Lock()
		l.iov, n = c.out.gather(l.iov, left)
		beforeFile := c.out.fileAt(n)
		empty = c.out.bytes == 0
		if empty && c.next == c.answers.head && c.phase == phaseClosing {
			c.cut = true // a push that comes now would find our side shut
		}
		cut = c.cut
		c.mu.Unlock()
		if empty && c.tls != nil {
			if cut {
				c.tls.end()
			}
			empty = !c.tls.session.Unsent()
		}
		if empty {
			c.progress, c.unpin = l.now, 0
			return true, true, cut
		}
		if c.blocked {
			return true, false, cut
		}
		if left <= 0 {
			c.later()
			return true, false, cut
		}
		var sent int
		var err error
		uncopied := &c.srv.sent.borrowed
		if n > 0 || c.tls != nil {
			if beforeFile {
				sent, err = writevMore(c.fd, l.iov)
			} else {
				sent, err = c.writev(l.iov)
			}
			clear(l.iov)
			l.written += sent
		} else {
			uncopied = &c.srv.sent.file
			if n, sent, err = c.sendFile(left); n == 0 {
				return true, false, cut // the worker posts the connection again
			}
		}
		if err != nil && !wouldBlock(err) {
			return false, false, cut
		}
		if left -= sent; sent > 0 {
			c.progress = l.now
			l.done = c.taken(sent, uncopied, l.done[:0])
		}
		if sent < n || err != nil { // the socket is full
			c.blocked = true
			c.progress, c.sampled, c.kernelQueue = l.now, l.now, c.unsent()
			if c.unpin == 0 { // else it goes on: a slow reader takes a little again and again
				c.watchPinned()
			}
			c.srv.poller.arm(c)
		}
	}
}

// writev writes iov, the front of the queue, and returns how much of it has left. The writing mutex is held.
func (c *conn) writev(iov []unix.Iovec) (int, error) {
	if c.tls != nil {
		return c.tls.write(c.writeRecords, iov)
	}
	return writev(c.fd, iov)
}

// watchPinned notes what is queued now, for a look at it after a while. It reports whether some of what was there at the last one still is.
func (c *conn) watchPinned() (still bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	still = c.out.passed < c.pinned
	c.unpin, c.pinned = c.loop.now+c.srv.opts.unpinAfter, c.out.passed+uint64(c.out.bytes)
	return still
}

// copyBorrowed gives the memory of owners back to them, with the rest of the bytes copied, unless everything that they held a while ago has
// left: a value of 16 KiB may lie in a slab a hundred times as large, and a reader that takes little would hold as many slabs as values.
// Values that do not fit in half of MaxOutbound any more stay where they are; they are about as large as their slabs.
// File ranges are copied too: each holds one of a few descriptors, and the disk space of a removed segment.
func (c *conn) copyBorrowed() {
	c.writing.Lock()
	defer c.writing.Unlock()
	if !c.watchPinned() {
		return
	}
	c.mu.Lock()
	list := c.out.borrowedUpTo(c.srv.opts.MaxOutbound/2, nil)
	c.mu.Unlock()
	copies := list[:0]
	for _, s := range list { // bytes leave the queue only under the writing mutex, so they stay without the other
		if s.clone() {
			copies = append(copies, s)
		}
	}
	c.mu.Lock()
	done := c.out.replace(copies, nil)
	if !c.closed && !c.cut {
		c.account()
	}
	c.mu.Unlock()
	for _, owner := range done {
		owner.Release()
	}
}

// release gives back everything when gnet has closed the connection.
func (c *conn) release() {
	c.part.drop()
	c.held.drop()
	c.observers.abandon()
	c.writing.Lock() // nobody writes to the descriptor once it may be another file's
	defer c.writing.Unlock()
	if c.tls != nil {
		c.tls.end()
		_ = c.tls.flush(c.writeRecords) // as far as the socket takes it
	}
	c.mu.Lock()
	c.closed = true
	c.answers = answerRing{head: c.answers.head}
	c.mu.Unlock()
	c.discardOutput()
}

// discardOutput empties the queue permanently. The writing mutex is held.
func (c *conn) discardOutput() {
	c.mu.Lock()
	c.cut = true
	done := c.dropEarly(c.out.drop(nil))
	c.count(1)
	c.out.segs = nil
	c.outstanding.Store(0)
	c.mu.Unlock()
	for _, owner := range done {
		owner.Release()
	}
}

// trim gives back the memory that a burst has left behind on a connection that is idle now.
func (c *conn) trim() {
	c.mu.Lock()
	if c.next == c.answers.head && len(c.answers.slots) > minSlots {
		c.answers = answerRing{head: c.answers.head}
	}
	if c.out.bytes == 0 && cap(c.out.segs) > maxIovecs {
		c.out.segs = nil
	}
	c.mu.Unlock()
}
