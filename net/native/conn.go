package native

import (
	"bytes"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/panjf2000/gnet/v2"
	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/sockmem"
	"github.com/mortarmq/mortarmq/protocol"
)

// connPhase is the stage of a connection's life. It only increases.
type connPhase uint8

const (
	phaseConnecting connPhase = iota // no valid CONNECT yet
	phaseDenied                      // login failed; the error is sent after AuthDelay
	phaseOpen                        // authenticated
	phaseClosing                     // input is ignored; the remaining responses are being sent
	phaseLinger                      // output is sent and shut down; waiting for the client to close
)

// conn is one client connection. It implements port.Client.
type conn struct {
	id        uint64
	addr      string // the client's address
	transport string
	// wsSocket is the TCP socket of a WebSocket client; fd is then one end of the relay's socket pair. It is nil on
	// other connections.
	wsSocket *net.TCPConn
	// socketBuffers limits the kernel's buffers of fd, and wsBuffers those of wsSocket. Either may be nil.
	socketBuffers, wsBuffers *sockmem.Socket
	tls                      *tlsRecordLayer // nil if fd carries plaintext
	srv                      *Server
	loop                     *loop
	gnetConn                 gnet.Conn // nil once gnet has closed it
	fd                       int       // gnetConn's, or a duplicate (see adoptHalfClosed); changed with both mutexes held

	credentials transportCredentials

	// Set by CONNECT, before the engine learns of the connection. grants is nil if the session needs no checks.
	session       *access.Session
	grants        *grants
	followsRoutes bool
	loginErr      error // why CONNECT is refused, in phaseDenied

	// Owned by the event loop.
	clientHalfClosed         bool // the client has half-closed, as seen by readLargeFrame or decrypt
	ownsDuplicateFD          bool // fd is a duplicate, and gnet has closed the original
	phase                    connPhase
	knownToEngine            bool   // the engine has seen a request, so it must be notified of the close
	inWritePoller            bool   // fd is registered with the writePoller
	hasPulled                bool   // lastPullRequest is valid
	hasSubscribed            bool   // a SUB was passed on
	joinsWorkQueue           bool   // one with the flags SHARED and LEASES was
	nextRequestNumber        uint64 // number of the next request
	lastPullRequest          uint64 // number of the last PULL
	interruptedPullsBefore   uint64 // 1 + number of the last PULL that was interrupted
	usesProtocolV2           bool   // CONNECT has succeeded with protocol version 2
	partialFrame             partialFrame
	memoryWait               *memoryWait // nil unless partialFrame waits for memory
	heldRequests             heldRequestQueue
	timerEntry               wheelEntry
	sendTimer                sendTimer
	sampledKernelUnsentBytes int // bytes in the kernel's send buffer at kernelUnsentSampledAt

	// Times on the server's clock.
	openedAt                time.Duration
	lastFrameAt             time.Duration // end of the last complete frame
	partialFrameSince       time.Duration // arrival of the first bytes of the incomplete frame
	lastOutputProgressAt    time.Duration // when the client last read output, or the queue was last empty
	kernelUnsentSampledAt   time.Duration // when sampledKernelUnsentBytes was measured, while the socket is full
	nextBorrowedCopyAt      time.Duration // when copyBorrowedOutput next runs, while the socket is full; 0 if not scheduled
	outputEndAtLastPinCheck uint64        // end of the queue at the last checkPinnedOutput, in terms of outQueue.consumedBytes
	phaseDeadline           time.Duration // end of phaseDenied, phaseClosing, phaseLinger

	// Safe for any goroutine.
	postedToLoop        atomic.Bool   // in loop.postedConns, or being served
	socketWritable      atomic.Bool   // set by the poller
	nextRequestToAnswer atomic.Uint64 // copy of responses.nextRequestToAnswer, for the loop
	queuedOutputBytes   atomic.Int64  // bytes of queued output, see queuedBytes
	allowedSilence      atomic.Int64  // see AllowSilence
	waitingPulls        atomic.Int32
	hasPublishedOrRead  atomic.Bool // see Mixed
	statsInProgress     atomic.Bool // a STATS request is in progress
	kafkaLinkInProgress atomic.Bool // likewise for KAFKA_LINK
	evicted             atomic.Bool // the loop must close it at once, see evictionCloser
	hasFinalError       atomic.Bool // finalError is set, so the loop must stop reading requests
	login               atomic.Pointer[loginInfo]
	uploadBytes         atomic.Int64 // what the incomplete frame is charged
	outputAccount       outputAccount
	bytesIn             atomic.Uint64
	bytesOut            atomic.Uint64
	responseObservers   responseObservers
	usedTopics          usedTopicSet
	lastPublish         lastPublishMarker
	watch               pendingWatch
	isWatcher           atomic.Bool // the connection serves only to watch; see watcherSet

	// directWritesAllowed is set in phaseOpen, when any goroutine that flushes may write to the socket; see
	// tryDirectWrite. writeMu is held while bytes are removed from the queue, and is locked before mu. It also guards
	// socketFull, which only the loop changes and which stays set until the poller reports the socket writable.
	directWritesAllowed atomic.Bool
	writeMu             sync.Mutex
	socketFull          bool
	sendBatchMembership sendBatchMembership

	mu                    sync.Mutex
	closed                bool
	lastFrameQueued       bool // the last frame is queued; later output is dropped
	outputAbovePauseLimit bool // queuedOutputBytes exceeded port.OutboundPause, so ClientWritable is due when it falls
	// finalError is the ERR that ends the connection. It is the response to request finalErrorReq.
	finalError           []byte
	finalErrorReq        uint64
	bytesInOutboundTotal int // this connection's part of Server.outboundBytes
	responses            responseRing
	out                  outQueue
	pendingSubs          []pendingSubscription // subscriptions whose SUB response is not queued yet
}

var _ port.Client = (*conn)(nil)

// ID implements port.Client.
func (c *conn) ID() uint64 { return c.id }

// Serial returns a number that orders the opening of the connection relative to topic deletions; see
// port.Topic.RefuseStale.
func (c *conn) Serial() uint64 { return c.id }

// Addr implements port.Client.
func (c *conn) Addr() string { return c.addr }

// Pulls implements port.Client.
func (c *conn) Pulls() *atomic.Int32 { return &c.waitingPulls }

// Mixed reports whether the connection has published or read. Delivery loops do not delay the commit of such a
// connection's ACKs, because its other responses would have to wait for theirs.
func (c *conn) Mixed() bool { return c.hasPublishedOrRead.Load() }

// notePublishOrRead makes Mixed return true from now on if op publishes or reads.
func (c *conn) notePublishOrRead(op protocol.Op) {
	switch op {
	case protocol.OpPub, protocol.OpPubBatch, protocol.OpTxPrepare, protocol.OpTxEnd, protocol.OpPull, protocol.OpFetch,
		protocol.OpPrefetched, protocol.OpQuery, protocol.OpPubOnce, protocol.OpCancel, protocol.OpDelayed:
		if !c.hasPublishedOrRead.Load() {
			c.hasPublishedOrRead.Store(true)
		}
	default:
	}
}

// Outstanding implements port.Client. It includes responses, which share the socket with deliveries. A connection
// whose deliveries are paused appears full.
func (c *conn) Outstanding() int {
	n := int(c.queuedOutputBytes.Load())
	if n <= port.OutboundPause && c.pauseForMemory(n) {
		return port.OutboundPause + 1
	}
	if c.pauseDeliveries() {
		return max(n, port.OutboundPause+1)
	}
	return n
}

// pauseForMemory reports whether deliveries must pause because memory for output is scarce. If so, the engine is
// notified when they may continue.
func (c *conn) pauseForMemory(queued int) bool {
	if c.outputAccount.needsTurn.Load() {
		return true
	}
	if !c.outputAccount.exceedsFairShare(queued) {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.out.unsentBytes == 0 { // it was sent meanwhile, so no write would notify the engine
		return false
	}
	if !c.outputAbovePauseLimit {
		c.srv.outputBudget.Share().NoteShortage()
	}
	c.outputAbovePauseLimit = true
	return true
}

// AdmitOutput implements the engine's optional interface for frames above port.LargeOutput.
func (c *conn) AdmitOutput(bytes int) bool {
	c.mu.Lock()
	admitted := c.closed || c.lastFrameQueued || c.outputAccount.admit(bytes)
	c.mu.Unlock()
	if !admitted {
		c.postToLoop() // to set the timer
	}
	return admitted
}

// OutputShare belongs to the same interface.
func (c *conn) OutputShare() int { return int(c.srv.outputBudget.FairShare()) }

// advanceOutputTurn resumes the deliveries of a connection whose turn has come. It runs on the loop.
func (c *conn) advanceOutputTurn() {
	if !c.outputAccount.needsTicks() {
		return
	}
	c.mu.Lock()
	granted := c.outputAccount.advanceTurn(c.loop.now)
	c.mu.Unlock()
	if granted && c.knownToEngine {
		c.srv.opts.Handler.ClientWritable(c)
	}
}

// Complete implements port.Client.
func (c *conn) Complete(req uint64, frame []byte) {
	c.srv.refusals.NoteResponse(frame)
	frame = c.responseObservers.observeResponse(req, frame)
	c.mu.Lock()
	if c.closed || c.lastFrameQueued {
		c.mu.Unlock()
		return
	}
	c.completeRequestLocked(req, frame)
	c.mu.Unlock()
}

// CompleteRun implements port.Client.
func (c *conn) CompleteRun(req uint64, frames []byte, size int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if req != c.responses.nextRequestToAnswer || c.finalError != nil || c.closed || c.lastFrameQueued {
		for ; len(frames) > 0 && !c.closed && !c.lastFrameQueued; req++ {
			c.completeRequestLocked(req, frames[:size])
			frames = frames[size:]
		}
		return
	}
	c.responses.skipRequests(len(frames) / size)
	c.out.copyIn(frames)
	c.queueReadyResponses()
}

// CompleteLast implements port.Client.
func (c *conn) CompleteLast(req uint64, frame []byte) {
	frame = c.responseObservers.observeResponse(req, frame)
	c.mu.Lock()
	if !c.closed && !c.lastFrameQueued {
		if c.finalError == nil || req < c.finalErrorReq {
			c.finalError, c.finalErrorReq = bytes.Clone(frame), req
		}
		c.hasFinalError.Store(true)
		c.directWritesAllowed.Store(false) // the loop must see the error and start closing
		c.completeRequestLocked(req, frame)
	}
	c.mu.Unlock()
}

// completeRequestLocked is Complete under the mutex.
func (c *conn) completeRequestLocked(req uint64, frame []byte) {
	r := &c.responses
	if req != r.nextRequestToAnswer {
		r.put(req, frame)
		c.trackPendingSub(req, frame)
		return
	}
	r.slotOf(req).assertWaiting(req)
	c.out.copyIn(frame)
	r.nextRequestToAnswer++
	c.queueReadyResponses()
}

// queueReadyResponses moves responses to the output queue, in order, up to the first that is missing or the final
// error.
func (c *conn) queueReadyResponses() {
	for !c.finalErrorQueued() && c.responses.pop(&c.out, c.srv.pubBackpressureFrame) {
		c.releasePendingSub(c.responses.nextRequestToAnswer - 1)
	}
	c.lastFrameQueued = c.finalErrorQueued()
	c.nextRequestToAnswer.Store(c.responses.nextRequestToAnswer)
	c.updateAndLimitOutput()
}

// finalErrorQueued reports whether the response that ends the connection is in the output queue.
func (c *conn) finalErrorQueued() bool {
	return c.finalError != nil && c.responses.nextRequestToAnswer > c.finalErrorReq
}

// updateAndLimitOutput updates the counters of queued output, and ends the connection as a slow consumer if the output
// exceeds the limits. It runs under mu after every append.
func (c *conn) updateAndLimitOutput() {
	bytes, copied := c.queuedBytes()
	c.queuedOutputBytes.Store(int64(bytes))
	if bytes > port.OutboundPause {
		c.outputAbovePauseLimit = true
	}
	c.updateOutboundTotal(outboundCountStepBytes)
	// One response, to BACKUP or STATS, may exceed MaxOutbound by itself: that does not make its client slow.
	if copied-c.out.largestCopiedFrameBytes > c.srv.opts.MaxOutbound || (copied > minConnOutboundBytes && c.srv.exceedsFreeOutboundBytes(copied)) {
		c.srv.slowConsumersClosed.Add(1)
		// Log on another goroutine, because mu is held and the logger may block.
		go c.srv.warnRateLimited(logevent.ClientTooSlow, "slow consumer disconnected: too much unread output", slog.String("remote", c.addr), slog.Int("unread_bytes", copied))
		c.queueLastError(protocol.CodeSlowConsumer, 0, "")
	}
}

// updateOutboundTotal brings this connection's parts of Server.outboundBytes and of the budget for output up to date,
// if they are off by at least minChange bytes. It runs under mu.
func (c *conn) updateOutboundTotal(minChange int) {
	bytes, copied := c.queuedBytes()
	c.outputAccount.update(bytes-c.out.unsentFileBytes, minChange)
	if d := copied - c.bytesInOutboundTotal; d >= minChange || -d >= minChange {
		c.bytesInOutboundTotal += d
		c.srv.outboundBytes.Add(int64(d))
	}
}

// exceedsFreeOutboundBytes reports whether one connection's copied bytes exceed the unused part of
// Options.OutboundBytes. That threshold falls as memory fills, so the total stays below the limit in whatever order the
// queues grow ("Dynamic queue length thresholds for shared-memory packet switches", Choudhury and Hahne 1998, with
// alpha 1). It also reports true if the copies alone are far beyond the memory pool, which pausing deliveries
// normally prevents.
func (s *Server) exceedsFreeOutboundBytes(copied int) bool {
	total := s.outboundBytes.Load()
	return int64(copied) > s.opts.OutboundBytes-total || total > s.outboundCeiling()
}

// copyableBytes returns how much more borrowed output may be copied. It stays well short of closing any connection.
func (s *Server) copyableBytes() int {
	return int(min(s.outboundCeiling(), s.opts.OutboundBytes)/4*3 - s.outboundBytes.Load())
}

// Push implements port.Client.
func (c *conn) Push(frames []byte) {
	c.chargeConsumeQuota(len(frames))
	c.mu.Lock()
	if !c.closed && !c.lastFrameQueued {
		c.queueForPush(frames).copyIn(frames)
		c.updateAndLimitOutput()
	}
	c.mu.Unlock()
}

// PushOwned implements port.Client.
func (c *conn) PushOwned(frames []byte, owner port.Releaser) {
	c.chargeConsumeQuota(len(frames))
	c.mu.Lock()
	gone := c.closed || c.lastFrameQueued
	if !gone {
		c.queueForPush(frames).appendBorrowed(frames, owner)
		c.updateAndLimitOutput()
	}
	c.mu.Unlock()
	if gone {
		owner.Release()
	}
}

// PushValue implements port.Client. It queues a copy of head, directly followed by value, which is not copied.
func (c *conn) PushValue(head, value []byte, owner port.Releaser) {
	c.chargeConsumeQuota(len(head) + len(value))
	c.mu.Lock()
	gone := c.closed || c.lastFrameQueued
	if !gone {
		q := c.queueForPush(head)
		q.copyIn(head)
		q.appendBorrowed(value, owner)
		c.updateAndLimitOutput()
	}
	c.mu.Unlock()
	if gone {
		owner.Release()
	}
}

// Flush implements port.Client.
func (c *conn) Flush() {
	// A posted connection needs no flush: the loop clears postedToLoop before it writes, so it will see this output.
	if c.postedToLoop.Load() || c.sendBatchMembership.postponeFlush() || c.tryDirectWrite() {
		return
	}
	c.postToLoop()
}

// postToLoop asks the event loop to serve the connection, unless that is already pending.
func (c *conn) postToLoop() {
	if c.postedToLoop.CompareAndSwap(false, true) {
		c.loop.post(c)
	}
}

// Shut implements port.Client. Responses that are not ready are never sent.
func (c *conn) Shut(code protocol.ErrorCode, op protocol.Op, text string) {
	c.mu.Lock()
	if !c.closed && !c.lastFrameQueued {
		c.queueLastError(code, op, text)
	}
	c.mu.Unlock()
	c.Flush()
}

// queueLastError queues an ERR as the last frame; the loop closes the connection once it is sent. It runs under mu.
func (c *conn) queueLastError(code protocol.ErrorCode, op protocol.Op, text string) {
	c.queueLastFrame(protocol.AppendErr(nil, code, op, text))
}

func (c *conn) queueLastFrame(frame []byte) {
	c.lastFrameQueued = true
	c.out.copyIn(frame)
	c.queuedOutputBytes.Store(int64(c.out.unsentBytes))
}

// The rest of this file runs on the loop.

// newRequestNumber numbers the next request and makes sure that it has a response slot.
func (c *conn) newRequestNumber() uint64 {
	if c.nextRequestNumber-c.nextRequestToAnswer.Load() >= uint64(len(c.responses.slots)) { // the slice itself changes on the loop only
		c.mu.Lock()
		if c.nextRequestNumber-c.responses.nextRequestToAnswer >= uint64(len(c.responses.slots)) {
			c.responses.grow()
		}
		c.mu.Unlock()
	}
	req := c.nextRequestNumber
	c.nextRequestNumber++
	return req
}

// requestsInFlight returns the number of requests whose responses are not queued yet.
func (c *conn) requestsInFlight() int { return int(c.nextRequestNumber - c.nextRequestToAnswer.Load()) }

// acceptsFrames reports whether input is still processed.
func (c *conn) acceptsFrames() bool { return c.phase == phaseConnecting || c.phase == phaseOpen }

// failAndClose responds with an error, after the responses to earlier requests, and then closes the connection.
func (c *conn) failAndClose(code protocol.ErrorCode, op protocol.Op, text string) {
	c.interruptPulls()
	c.CompleteLast(c.newRequestNumber(), protocol.AppendErr(nil, code, op, text))
	c.beginClosing(c.loop.now + c.srv.opts.AnswerGrace)
}

// beginClosing stops processing input. The remaining responses may be sent up to the time until.
func (c *conn) beginClosing(until time.Duration) {
	if c.phase >= phaseClosing {
		return
	}
	c.phase = phaseClosing
	c.directWritesAllowed.Store(false) // the loop must notice when the last byte is sent
	c.phaseDeadline = until
	c.dropUnparsedInput()
}

// dropUnparsedInput discards the partial frame, and whatever waits behind it.
func (c *conn) dropUnparsedInput() {
	if c.memoryWait != nil {
		c.memoryWait.end()
	}
	c.partialFrame.drop()
	c.uploadBytes.Store(0)
}

// writeAndAdvanceClose sends queued output and advances the phase of a closing connection. It returns false if the
// connection must be destroyed.
func (c *conn) writeAndAdvanceClose() bool {
	if c.sendBatchMembership.postponeFlush() {
		return true
	}
	c.writeMu.Lock()
	if c.socketFull && c.socketWritable.Swap(false) {
		c.socketFull = false
	}
	ok, empty, outputEnded := c.writeQueued()
	c.writeMu.Unlock()
	if !ok {
		return false
	}
	if outputEnded {
		c.beginClosing(c.loop.now + c.srv.opts.Linger)
	} else if c.hasFinalError.Load() {
		c.beginClosing(c.loop.now + c.srv.opts.AnswerGrace)
	}
	if c.phase == phaseClosing && empty && outputEnded {
		c.phase = phaseLinger
		c.phaseDeadline = c.loop.now + c.srv.opts.Linger
		// Closing while the client still sends would cause a TCP reset, which discards what the client has not read,
		// including the error. So shut down only the write side, and discard input until the client closes. If
		// ownsDuplicateFD is set, the client has already closed its side.
		return !c.ownsDuplicateFD && shutdownWrite(c.fd)
	}
	return true
}

// writeQueued writes until the queue is empty, the socket is full or maxConnBytesPerTurn are written. writeMu is held.
// ok is false if the socket is broken, and lastFrameQueued reports that nothing more will be queued.
func (c *conn) writeQueued() (ok, empty, outputEnded bool) {
	l := c.loop
	left := maxConnBytesPerTurn
	for {
		var n int
		c.mu.Lock()
		l.iov, n = c.out.gatherIovecs(l.iov, left)
		beforeFile := c.out.fileRangeStartsAt(n)
		empty = c.out.unsentBytes == 0
		if empty && c.nextRequestNumber == c.responses.nextRequestToAnswer && c.phase == phaseClosing {
			c.lastFrameQueued = true // the write side is about to be shut down, so drop later pushes
		}
		outputEnded = c.lastFrameQueued
		c.mu.Unlock()
		if empty && c.tls != nil {
			if outputEnded {
				c.tls.queueCloseNotify()
			}
			empty = !c.tls.session.Unsent()
		}
		if empty {
			c.lastOutputProgressAt, c.nextBorrowedCopyAt = l.now, 0
			c.sendTimer.end = 0 // in case a direct write has sent the rest
			return true, true, outputEnded
		}
		if c.socketFull {
			return true, false, outputEnded
		}
		if left <= 0 {
			c.postToLoop()
			return true, false, outputEnded
		}
		var sent int
		var err error
		uncopied := &c.srv.sentBytes.borrowed
		if n > 0 || c.tls != nil {
			if beforeFile {
				sent, err = writevMore(c.fd, l.iov)
			} else {
				sent, err = c.writev(l.iov)
			}
			clear(l.iov)
			l.bytesWrittenSincePoll += sent
		} else {
			uncopied = &c.srv.sentBytes.file
			if n, sent, err = c.sendFile(left); n == 0 {
				return true, false, outputEnded // the worker posts the connection again
			}
		}
		if err != nil && !wouldBlock(err) {
			return false, false, outputEnded
		}
		if left -= sent; sent > 0 {
			c.lastOutputProgressAt = l.now
			l.releaserScratch = c.dequeueSentBytes(sent, uncopied, l.releaserScratch[:0])
			c.sendTimer.stopIfSent(c)
		}
		if sent < n || err != nil { // the socket is full
			c.socketFull = true
			c.sendTimer.start(c)
			c.lastOutputProgressAt, c.kernelUnsentSampledAt, c.sampledKernelUnsentBytes = l.now, l.now, c.kernelUnsentBytes()
			if c.nextBorrowedCopyAt == 0 { // keep a running timer, or a reader that takes a few bytes at a time would reset it
				c.checkPinnedOutput()
			}
			c.srv.poller.arm(c)
		}
	}
}

// writev writes iov, the front of the queue, and returns the number of its bytes that were sent. writeMu is held.
func (c *conn) writev(iov []unix.Iovec) (int, error) {
	if c.tls != nil {
		return c.tls.write(c.writeTLSRecords, iov)
	}
	return writev(c.fd, iov)
}

// checkPinnedOutput records the current end of the queue and schedules the next copyBorrowedOutput. It reports whether
// bytes that were queued at the previous call are still unsent.
func (c *conn) checkPinnedOutput() (stillUnsent bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	stillUnsent = c.out.consumedBytes < c.outputEndAtLastPinCheck
	c.nextBorrowedCopyAt, c.outputEndAtLastPinCheck = c.loop.now+c.srv.opts.maxBorrowedOutputWait, c.out.consumedBytes+uint64(c.out.unsentBytes)
	return stillUnsent
}

// copyBorrowedOutput replaces borrowed output with copies and releases its owners, if output has been waiting for
// maxBorrowedOutputWait. A 16 KiB value can keep alive an engine buffer a hundred times its size, and a slow reader
// could hold one such buffer for each value. Half of MaxOutbound is copied, or one larger value, as far as memory
// allows. File ranges are copied too, because each holds a scarce descriptor and can keep the disk space of a removed
// segment in use.
func (c *conn) copyBorrowedOutput() {
	c.writeMu.Lock()
	defer c.writeMu.Unlock()
	c.sendTimer.noteUnsent(c)
	if !c.checkPinnedOutput() {
		return
	}
	c.mu.Lock()
	list := c.out.borrowedUpTo(c.srv.opts.MaxOutbound/2, c.srv.copyableBytes())
	c.mu.Unlock()
	copies := list[:0]
	for _, s := range list { // safe without mu: bytes leave the queue only under writeMu
		if s.tryCopyBytes() {
			copies = append(copies, s)
		}
	}
	c.mu.Lock()
	done := c.out.replaceWithCopies(copies, nil)
	if !c.closed && !c.lastFrameQueued {
		c.updateAndLimitOutput()
	}
	c.mu.Unlock()
	for _, owner := range done {
		owner.Release()
	}
}

// releaseResources frees the buffers, requests and output of a closed connection.
func (c *conn) releaseResources() {
	c.dropUnparsedInput()
	c.heldRequests.drop()
	c.responseObservers.notifyClosed()
	c.writeMu.Lock() // no write may be in progress when the descriptor is closed and reused
	defer c.writeMu.Unlock()
	if c.tls != nil {
		c.tls.queueCloseNotify()
		_ = c.tls.flush(c.writeTLSRecords) // best effort
	}
	c.mu.Lock()
	c.closed = true
	c.responses = responseRing{nextRequestToAnswer: c.responses.nextRequestToAnswer}
	c.mu.Unlock()
	c.discardOutput()
}

// discardOutput empties the queue permanently. writeMu is held.
func (c *conn) discardOutput() {
	c.mu.Lock()
	c.lastFrameQueued = true
	done := c.dropPendingSubs(c.out.drop(nil))
	c.updateOutboundTotal(1)
	c.outputAccount.close()
	c.out.segs = nil
	c.queuedOutputBytes.Store(0)
	c.mu.Unlock()
	for _, owner := range done {
		owner.Release()
	}
}

// shrinkIdleBuffers frees the memory that a burst left behind, if the connection is now idle.
func (c *conn) shrinkIdleBuffers() {
	c.mu.Lock()
	if c.nextRequestNumber == c.responses.nextRequestToAnswer && len(c.responses.slots) > minResponseSlots {
		c.responses = responseRing{nextRequestToAnswer: c.responses.nextRequestToAnswer}
	}
	if c.out.unsentBytes == 0 && cap(c.out.segs) > maxIovecs {
		c.out.segs = nil
	}
	c.mu.Unlock()
}
