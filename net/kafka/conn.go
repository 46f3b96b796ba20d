package kafka

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/protocol"
)

// errBadRequest marks errors for which Kafka has no response. They close the connection.
var errBadRequest = errors.New("bad request")

func badRequestError(format string, args ...any) error {
	return fmt.Errorf("%w: %s", errBadRequest, fmt.Sprintf(format, args...))
}

// conn is a client connection. Only the goroutine that reads requests uses its fields, except for those whose types are
// safe for concurrent use.
type conn struct {
	api.Call
	s   *Server
	tcp *net.TCPConn
	// netConn is tcp itself, or the TLS connection on top of it. reader buffers the incoming requests, which it reads
	// from the socket field, through TLS if the connection uses it.
	netConn net.Conn
	reader  *bufio.Reader
	socket  socketReader
	// viaExternalPort is set if the client connected through Options.ExternalAddr.
	viaExternalPort bool

	// cancel ends Context. watchdogDeadline is the deadline of the current request; each Produce request in the
	// pipeline has its own.
	cancel           context.CancelCauseFunc
	watchdogDeadline tickDeadline
	readWaitTicks    readWaitTicks

	accounts connAccounts
	// requestMemory is the reservation of the current request, unless that is a Produce request. requestBytes is the
	// request's size.
	requestMemory reservation
	requestBytes  int
	transfer      transferWatch

	login      loginState
	info       connInfo
	pipeline   pipeline
	fetcher    fetcher
	prefetched readAhead

	// ingress is the connection's queue of requests for the engine in the field engine. hasQueuedRequests is set while
	// the queue holds requests that flushIngress has not yet handed to the engine.
	engine            *engine.Engine
	ingress           *engine.Ingress
	hasQueuedRequests bool
}

func newConn(s *Server, tcp *net.TCPConn) *conn {
	c := &conn{s: s, tcp: tcp, netConn: tcp}
	c.Call = api.Call{Host: tcp.RemoteAddr().(*net.TCPAddr).IP.String(), Broker: s.opts.Broker}
	c.Context, c.cancel = context.WithCancelCause(s.ctx)
	c.accounts = s.memory.openAccounts(c)
	c.ReleaseMemory = c.requestMemory.release
	c.ReadPartitionEnd = func(t *port.Topic, partition int32) (int64, bool) { return readPartitionEnd(c, t, partition) }
	c.socket.init(tcp, c.flushIngress)
	c.TxnRequestQueues = &s.transactionQueues
	c.login.deadline = time.Now().Add(s.opts.LoginTimeout)
	return c
}

func (c *conn) serve() {
	c.socket.buffers = c.s.opts.Sockets.TrackConn(c.tcp)
	defer c.socket.buffers.Release()
	err := c.startTLS()
	for err == nil && c.Context.Err() == nil {
		err = c.serveNextRequest()
	}
	c.flushIngress()
	c.pipeline.close()
	c.releaseKeptMemory()
	c.fetcher.close(&c.s.fetchSessions)
	if errors.Is(err, errBadRequest) {
		c.s.counters.badRequests.Add(1)
		c.s.warnRateLimited(logevent.KafkaBadRequest, "Kafka connection closed", c.remoteAttr(), slog.Any("error", err))
	}
	c.logTLSFailure(err)
	if c.login.needsRenewal {
		c.cancel(api.ErrLoginLapsed)
		if c.Session.Expired() {
			c.Session.LogExpired()
		}
	}
	unavailable := errors.Is(err, errDataIncomplete) || errors.Is(err, errHomeUnavailable)
	if unavailable || (c.login.needsRenewal && c.login.step != loginRejected) { // a reset could lose a login error
		c.closeWithReset()
	}
	_ = c.netConn.Close()
	c.verifySentFiles()
}

// logTLSFailure logs err if it is a TLS error after the handshake. crypto/tls has no types for these errors, so they
// are recognized by their text.
func (c *conn) logTLSFailure(err error) {
	if err == nil || c.netConn == net.Conn(c.tcp) || !strings.Contains(err.Error(), "tls: ") {
		return
	}
	msg := "Kafka connection closed: TLS failed"
	// A Java client that has reached its limit for one TLS key requests a key update for every record that it receives,
	// until the broker's update arrives. crypto/tls refuses that many updates in a row.
	if strings.Contains(err.Error(), "too many non-advancing records") {
		msg = "Kafka connection closed: too many TLS key updates in a row; " +
			"raise a Java client's jdk.tls.keyLimits, or have it use TLS 1.2"
	}
	c.s.warnRateLimited(logevent.KafkaTLSFailed, msg,
		c.remoteAttr(), slog.String("client", c.ClientID), slog.Any("error", err))
}

// closeWithReset ends the connection with a TCP reset, so that the client tries again later. After an orderly close
// before the first response, franz-go would assume a missing TLS or SASL setting and fail its buffered records.
func (c *conn) closeWithReset() {
	_ = c.tcp.SetLinger(0)
	_ = c.tcp.Close()
}

// abort resets the connection and cancels its request. Any goroutine may call it.
func (c *conn) abort() {
	if c.fetcher.hasUsedSendfile.Load() {
		_ = c.tcp.CloseWrite() // Close alone would wait for a hung sendfile
	}
	c.closeWithReset()
	c.cancel(nil)
}

func (c *conn) remoteAttr() slog.Attr { return slog.String("remote", c.tcp.RemoteAddr().String()) }

// serveNextRequest reads and handles one request.
func (c *conn) serveNextRequest() error {
	c.expireKeptMemory()
	size, err := c.readRequestSize()
	if err != nil {
		return err
	}
	if c.login.step == awaitingRawToken {
		return c.readRawToken(size)
	}
	h, r, err := c.peekHeader(size)
	if err != nil {
		return err
	}
	c.s.counters.requests.Add(1)
	if kmsg.Key(h.key) == kmsg.Produce && !r.unsupported {
		return c.readProduce(h, size)
	}
	c.flushIngress()
	c.pipeline.wait()
	if c.Context.Err() != nil {
		return c.Context.Err() // the client may have given up on this request long ago
	}
	c.requestBytes = size
	c.requestMemory, err = c.reserveMemory(size, forDecodedRequests, size*decodedSizeFactor)
	if err != nil {
		return err
	}
	defer c.requestMemory.release()
	frame := make([]byte, size) // not pooled, so that handlers may keep parts of it
	if err := c.readFrame(frame, c.requestMemory); err != nil {
		return err
	}
	return c.handleRequest(h, r, frame)
}

// readFrame reads a request for which memory has been reserved.
func (c *conn) readFrame(frame []byte, held reservation) error {
	if len(frame) > c.reader.Buffered() && held.bytes > 0 {
		c.transfer.begin(c, receiving, held.account)
		defer c.transfer.end()
	}
	_, err := io.ReadFull(c.reader, frame)
	return err
}

// expireKeptMemory waits for the next request. A consumer keeps what was read ahead for it, and its place among those
// that wait for memory, only if that request is another fetch and arrives in time.
func (c *conn) expireKeptMemory() {
	if len(c.prefetched.byPartition) == 0 && !c.fetcher.memoryRequest.isPending() {
		return
	}
	c.setReadTimeout(readAheadLifetime)
	b, err := c.reader.Peek(sizePrefixLen + minRequestLen)
	if err != nil {
		c.releaseKeptMemory()
		return
	}
	if key := kmsg.Key(be.Uint16(b[sizePrefixLen:])); key == kmsg.ShareFetch {
		c.prefetched.discard()
	} else if key != kmsg.Fetch {
		c.releaseKeptMemory()
	}
}

func (c *conn) releaseKeptMemory() {
	c.prefetched.discard()
	c.fetcher.memoryRequest.withdraw()
}

// readRequestSize waits for a request and consumes its size.
func (c *conn) readRequestSize() (int, error) {
	c.socket.submitIfFull(sizePrefixLen)
	c.setReadTimeout(idleTimeout)
	b, err := c.reader.Peek(sizePrefixLen)
	if err != nil {
		return 0, err
	}
	size := int(int32(be.Uint32(b)))
	c.socket.submitIfFull(size)
	if _, err = c.reader.Discard(sizePrefixLen); size > c.reader.Buffered() {
		c.setReadTimeout(transferTimeout)
	}
	return size, err
}

func (c *conn) setReadTimeout(d time.Duration) {
	deadline := c.login.deadline
	if !c.mustLogIn() && !c.login.needsRenewal {
		deadline = time.Now().Add(d)
	}
	_ = c.netConn.SetReadDeadline(deadline) // a closed connection fails the read
}

// peekHeader checks a request's size, key and version, and the login state, before the body is read.
func (c *conn) peekHeader(size int) (h requestHeader, r route, err error) {
	if size < minRequestLen || size > maxProduceBytes {
		return h, r, badRequestError(
			"its size is %d bytes; check that the client speaks Kafka, and TLS only if the broker does", size)
	}
	b, err := c.reader.Peek(minRequestLen)
	if err != nil {
		return h, r, err
	}
	h = requestHeader{int16(be.Uint16(b)), int16(be.Uint16(b[2:])), int32(be.Uint32(b[4:]))}
	r, known := c.s.routeOf(h)
	if !known {
		return h, r, badRequestError("%s (key %d) version %d is unknown", kmsg.NameForKey(h.key), h.key, h.version)
	}
	if err := c.admitRequest(h, r); err != nil {
		return h, r, err
	}
	limit := maxRequestBytes
	if c.Session == nil {
		limit = maxLoginBytes
	} else if kmsg.Key(h.key) == kmsg.Produce && !r.unsupported {
		limit = maxProduceBytes
	}
	if size > limit {
		return h, r, badRequestError("%s has %d bytes, and the limit is %d", kmsg.NameForKey(h.key), size, limit)
	}
	return h, r, nil
}

// reserveMemory waits until a request of size bytes fits in its memory budget, and reserves the memory. A request
// larger than maxSmallRequestBytes is charged the given bytes in the budget kind. Before login, reserveMemory fails
// instead of waiting.
func (c *conn) reserveMemory(size int, kind budgetKind, bytes int) (reservation, error) {
	switch {
	case c.Session == nil:
		held := reservation{account: c.accounts[forLogin]}
		if size > maxSmallRequestBytes && !held.resize(size) {
			return reservation{}, badRequestError("too many large requests before login are in progress")
		}
		return held, nil
	case size <= maxSmallRequestBytes:
		if _, err := c.reader.Peek(size); err != nil {
			return reservation{}, err
		}
		kind, bytes = forSmallRequests, size
	}
	return c.awaitMemory(kind, bytes)
}

// awaitMemory reserves bytes in a budget. While it waits for them, the connection is not read.
func (c *conn) awaitMemory(kind budgetKind, bytes int) (reservation, error) {
	held := reservation{account: c.accounts[kind]}
	if held.resize(bytes) {
		return held, nil
	}
	c.flushIngress()
	c.s.watchdog.startDeadline(&c.watchdogDeadline, c.Broker.View().Writable)
	defer c.watchdogDeadline.stop()
	if err := held.account.Take(c.Context, int64(bytes)); err != nil {
		return reservation{}, err
	}
	c.setReadTimeout(transferTimeout)
	held.bytes = int64(bytes)
	return held, nil
}

// beginRequest sets up c.Call for a request, and returns a reader positioned at its body.
func (c *conn) beginRequest(h requestHeader, frame []byte, flexible bool) wireReader {
	body := wireReader{rest: frame[minRequestLen:]}
	if id := body.string(); string(id) != c.ClientID { // the client id never uses the compact encoding
		c.ClientID = string(id)
		c.info.clientID.Store(new(protocol.CleanClientName(c.ClientID)))
	}
	body.flexible = flexible
	body.skipTags()
	c.APIKey = h.key
	c.RefreshView()
	return body
}

// decodeRequest sets up c.Call for a request and decodes it.
func (c *conn) decodeRequest(h requestHeader, frame []byte) (kmsg.Request, error) {
	req := kmsg.RequestForKey(h.key)
	req.SetVersion(h.version)
	if body := c.beginRequest(h, frame, req.IsFlexible()); body.malformed || req.ReadFrom(body.rest) != nil {
		return nil, badRequestError("%s version %d is malformed", kmsg.NameForKey(h.key), h.version)
	}
	return req, nil
}

// reject responds to a whole request with an error code. If no response can carry the error, it returns an error that
// closes the connection.
func (c *conn) reject(h requestHeader, req kmsg.Request, code int16, reason string) error {
	reason = fmt.Sprintf("%s version %d %s", kmsg.NameForKey(h.key), h.version, reason)
	resp := api.ErrorResponse(req, code, reason)
	if produce, ok := req.(*kmsg.ProduceRequest); resp == nil || (ok && produce.Acks == 0) {
		return badRequestError("%s", reason)
	}
	c.s.warnRateLimited(logevent.KafkaRequestRefused, "Kafka request refused",
		c.remoteAttr(), slog.String("reason", reason))
	return c.write(appendResponse(nil, h, resp))
}

func (c *conn) rejectOverLimit(h requestHeader, req kmsg.Request) error {
	return c.reject(h, req, api.ErrInvalidRequest, "exceeds a limit; see docs/reference/limits.md")
}

// handleRequest serves one request. Supported versions of Produce go to readProduce instead.
func (c *conn) handleRequest(h requestHeader, r route, frame []byte) error {
	if kmsg.Key(h.key) == kmsg.ApiVersions {
		return c.respond(c.s.apiVersions(h)) // nothing in its body matters
	}
	req, err := c.decodeRequest(h, frame)
	if err != nil {
		return err
	} else if c.View.Refilling && !c.s.racks.isRackAwareFetch(req) { // a consumer with a rack is redirected instead
		return errDataIncomplete
	} else if r.unsupported {
		return c.reject(h, req, api.ErrUnsupportedVersion, "is not served by MortarMQ; see docs/clients/kafka.md")
	}
	if needed := c.estimateMemory(req); needed > unchargedBytes {
		if err := c.growRequestMemory(needed); err != nil {
			return err
		}
		c.RefreshView() // the request may have waited
	}
	defer c.fetcher.release()
	switch response, relayed, err := c.relayIfNeeded(h, frame); {
	case err != nil:
		return err
	case relayed && len(response) == 0:
		return c.rejectOverLimit(h, req)
	case relayed:
		c.chargeAsResponse(len(response))
		return c.writeResponse(response)
	}
	c.awaitElection()
	c.s.watchdog.startDeadline(&c.watchdogDeadline, c.View.Writable)
	defer c.watchdogDeadline.stop()
	resp := r.serve(c, req)
	if resp == nil {
		if err := c.Context.Err(); err != nil {
			return err
		}
		c.watchdogDeadline.stop()
		return c.rejectOverLimit(h, req)
	}
	c.addLeaderHints(h.version, resp)
	if err := c.respond(h, resp); err != nil || c.login.step != loginRejected {
		return err
	}
	return errLoginFailed
}

func (c *conn) respond(h requestHeader, resp kmsg.Response) error {
	if fetched, ok := resp.(*kmsg.FetchResponse); ok {
		err := c.respondToFetch(h, fetched)
		c.fetcher.sendTimer.finish(c)
		if err != nil {
			return err
		}
		c.fetcher.watches.watchDrainedPartitions(c, &c.fetcher.responseBuilder)
		return nil
	}
	c.watchdogDeadline.stop()                                      // only a Fetch response still needs the disk
	buf := getBuffer(4096 + int(c.fetcher.reservedMemory.bytes/2)) // shareFetch reserves twice its records' size
	defer putBuffer(buf)
	*buf = appendResponse(*buf, h, resp)
	if c.fetcher.reservedMemory.bytes == 0 { // otherwise shareFetch has charged it
		c.chargeAsResponse(cap(*buf))
	}
	err := c.writeResponse(*buf)
	c.fetcher.sendTimer.noteWritten(c.s.opts.SendWaits) // for a ShareFetch
	c.fetcher.sendTimer.finish(c)
	return err
}

// writeResponse writes the current request's response. One that holds memory of Fetch responses has their time limits.
func (c *conn) writeResponse(frame []byte) error {
	if c.fetcher.reservedMemory.bytes == 0 {
		return c.write(frame)
	}
	c.transfer.begin(c, sending, c.accounts[forFetch])
	defer c.transfer.end()
	_ = c.netConn.SetWriteDeadline(time.Time{})
	c.socket.buffers.CountWrite(len(frame))
	_, err := c.netConn.Write(frame)
	return err
}

func (c *conn) write(frames []byte) error {
	deadline := time.Now().Add(transferTimeout)
	if c.mustLogIn() {
		deadline = c.login.deadline
	}
	_ = c.netConn.SetWriteDeadline(deadline)
	c.socket.buffers.CountWrite(len(frames))
	_, err := c.netConn.Write(frames)
	return err
}

// ensureIngress returns the request queue of c.View.Engine, which must not be nil. Call flushIngress before waiting for
// a queued request.
func (c *conn) ensureIngress() *engine.Ingress {
	if c.engine != c.View.Engine {
		c.flushIngress()
		c.engine, c.ingress = c.View.Engine, c.View.Engine.NewIngress()
	}
	c.hasQueuedRequests = true
	return c.ingress
}

// flushAndAwaitReads hands the queued reads to the engine and waits for them. They may need the disk, so the watchdog
// tracks how long they take.
func (c *conn) flushAndAwaitReads(g *engineWaitGroup) {
	c.readWaitTicks.start()
	c.flushIngress()
	g.Wait()
	c.readWaitTicks.stop()
}

// flushIngress hands the queued requests to the engine. On an idle broker the engine runs them inline on this
// goroutine, which then also writes the responses. A single publish therefore wakes no other thread.
func (c *conn) flushIngress() {
	if !c.hasQueuedRequests {
		return
	}
	c.hasQueuedRequests, c.socket.queuedBytes = false, 0
	if c.ingress.Flush() {
		c.pipeline.runningInline.Store(true)
		c.ingress.Lend()
		c.pipeline.runningInline.Store(false)
		c.writeFinishedResponses()
	}
}
