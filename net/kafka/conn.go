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
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/protocol"
)

// errBadRequest marks errors for which Kafka has no response. They close the connection.
var errBadRequest = errors.New("bad request")

func badRequest(format string, args ...any) error {
	return fmt.Errorf("%w: %s", errBadRequest, fmt.Sprintf(format, args...))
}

// conn is a client connection. Its fields belong to the goroutine that reads requests, unless their types say otherwise.
type conn struct {
	api.Call
	s   *Server
	tcp *net.TCPConn
	// nc is tcp, or TLS on top of it. in reads from it through socket.
	nc     net.Conn
	in     *bufio.Reader
	socket socket
	// external says that the client came through Options.ExternalAddr.
	external bool

	// cancel ends Context. watchdogDeadline covers waits outside the pipeline, whose requests have their own.
	cancel           context.CancelCauseFunc
	watchdogDeadline tickDeadline
	readAge          readAge

	login      loginState
	info       connInfo
	pipeline   pipeline
	fetcher    fetcher
	prefetched readAhead

	// ingress queues requests for engine. unflushed is set while it holds some.
	engine    *engine.Engine
	ingress   *engine.Ingress
	unflushed bool
}

func newConn(s *Server, tcp *net.TCPConn) *conn {
	c := &conn{s: s, tcp: tcp, nc: tcp}
	c.Call = api.Call{Host: tcp.RemoteAddr().(*net.TCPAddr).IP.String(), Broker: s.opts.Broker}
	c.Context, c.cancel = context.WithCancelCause(s.ctx)
	c.socket.init(tcp, c.flushIngress)
	c.Queues = &s.transactionQueues
	c.login.deadline = time.Now().Add(s.opts.LoginTimeout)
	return c
}

func (c *conn) serve() {
	err := c.startTLS()
	for err == nil && c.Context.Err() == nil {
		err = c.serveNextRequest()
	}
	c.flushIngress()
	c.pipeline.close()
	c.prefetched.discard()
	c.fetcher.incremental.abandon(&c.s.fetchSessions)
	if errors.Is(err, errBadRequest) {
		c.s.counters.badRequests.Add(1)
		c.s.warn(logevent.KafkaBadRequest, "Kafka connection closed", c.remoteAttr(), slog.Any("error", err))
	}
	c.logTLSFailure(err)
	if c.login.needsRenewal {
		c.cancel(api.ErrLoginLapsed)
		if c.Session.Expired() {
			c.Session.LogExpired()
		}
	}
	unavailable := errors.Is(err, errDataIncomplete) || errors.Is(err, errHomeUnavailable)
	if unavailable || (c.login.needsRenewal && c.login.step != rejected) { // a refusal must reach the client
		c.closeWithReset()
	}
	_ = c.nc.Close()
	c.verifySentFiles()
}

// logTLSFailure reports an error of TLS after the handshake. crypto/tls has no types for these, only a prefix.
func (c *conn) logTLSFailure(err error) {
	if err == nil || c.nc == net.Conn(c.tcp) || !strings.Contains(err.Error(), "tls: ") {
		return
	}
	msg := "Kafka connection closed: TLS failed"
	// A Java client at its key limit asks for a key update with every record that is already on its way to it.
	if strings.Contains(err.Error(), "too many non-advancing records") {
		msg = "Kafka connection closed: too many TLS key updates in a row; " +
			"raise a Java client's jdk.tls.keyLimits, or have it use TLS 1.2"
	}
	c.s.warn(logevent.KafkaTLSFailed, msg, c.remoteAttr(), slog.String("client", c.ClientID), slog.Any("error", err))
}

// closeWithReset ends the connection with a TCP reset, so that the client tries again later. After an orderly close
// before the first response, franz-go would assume a missing TLS or SASL setting and fail its buffered records.
func (c *conn) closeWithReset() {
	_ = c.tcp.SetLinger(0)
	_ = c.tcp.Close()
}

func (c *conn) remoteAttr() slog.Attr { return slog.String("remote", c.tcp.RemoteAddr().String()) }

// serveNextRequest reads and handles one request.
func (c *conn) serveNextRequest() error {
	c.expireReadAhead()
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
	held, err := c.reserveMemory(size, reservation{c.s.memory.decoded, int64(size) * decodedSizeFactor})
	if err != nil {
		return err
	}
	c.Release = held.release
	defer held.release()
	frame := make([]byte, size) // not pooled, so that handlers may keep parts of it
	if _, err := io.ReadFull(c.in, frame); err != nil {
		return err
	}
	return c.handleRequest(h, r, frame)
}

// readRequestSize waits for a request and consumes its size.
func (c *conn) readRequestSize() (int, error) {
	c.socket.flushIfFull(sizeLen)
	c.setReadTimeout(idleTimeout)
	b, err := c.in.Peek(sizeLen)
	if err != nil {
		return 0, err
	}
	size := int(int32(be.Uint32(b)))
	c.socket.flushIfFull(size)
	if _, err = c.in.Discard(sizeLen); size > c.in.Buffered() {
		c.setReadTimeout(transferTimeout)
	}
	return size, err
}

func (c *conn) setReadTimeout(d time.Duration) {
	deadline := c.login.deadline
	if !c.mustLogIn() && !c.login.needsRenewal {
		deadline = time.Now().Add(d)
	}
	_ = c.nc.SetReadDeadline(deadline) // a closed connection fails the read
}

// peekHeader checks a request's size, key and version, and the login state, before the body is read.
func (c *conn) peekHeader(size int) (h requestHeader, r route, err error) {
	if size < minRequestLen || size > maxProduceBytes {
		return h, r, badRequest("its size is %d bytes; check that the client speaks Kafka, and TLS only if the broker does", size)
	}
	b, err := c.in.Peek(minRequestLen)
	if err != nil {
		return h, r, err
	}
	h = requestHeader{int16(be.Uint16(b)), int16(be.Uint16(b[2:])), int32(be.Uint32(b[4:]))}
	r, known := c.s.routeOf(h)
	if !known {
		return h, r, badRequest("%s (key %d) version %d is unknown", kmsg.NameForKey(h.key), h.key, h.version)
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
		return h, r, badRequest("%s has %d bytes, and the limit is %d", kmsg.NameForKey(h.key), size, limit)
	}
	return h, r, nil
}

// reserveMemory waits until a request fits in its memory budget. large is the reservation to make if size exceeds
// smallRequestBytes. Before login, it fails instead of waiting.
func (c *conn) reserveMemory(size int, large reservation) (reservation, error) {
	held := large
	switch {
	case c.Session == nil:
		if held = (reservation{c.s.memory.login, int64(size)}); size <= smallRequestBytes {
			return reservation{}, nil
		} else if !held.budget.TryAcquire(held.bytes) {
			return reservation{}, badRequest("too many large requests before login are in progress")
		}
		return held, nil
	case size <= smallRequestBytes:
		if _, err := c.in.Peek(size); err != nil {
			return reservation{}, err
		}
		held = reservation{c.s.memory.small, int64(size)}
	}
	if !held.budget.TryAcquire(held.bytes) {
		c.flushIngress()
		c.s.watchdog.start(&c.watchdogDeadline, c.Broker.View().Writable)
		defer c.watchdogDeadline.stop()
		if err := held.budget.Acquire(c.Context, held.bytes); err != nil {
			return reservation{}, err
		}
		c.setReadTimeout(transferTimeout)
	}
	return held, nil
}

// beginRequest sets up c.Call for a request, and returns a reader positioned at its body.
func (c *conn) beginRequest(h requestHeader, frame []byte, flexible bool) wireReader {
	body := wireReader{rest: frame[minRequestLen:]}
	if id := body.string(); string(id) != c.ClientID { // never compact
		c.ClientID = string(id)
		c.info.client.Store(new(protocol.CleanClientName(c.ClientID)))
	}
	body.flexible = flexible
	body.skipTags()
	c.Key = h.key
	c.Refresh()
	return body
}

// decodeRequest sets up c.Call for a request and decodes it.
func (c *conn) decodeRequest(h requestHeader, frame []byte) (kmsg.Request, error) {
	req := kmsg.RequestForKey(h.key)
	req.SetVersion(h.version)
	if body := c.beginRequest(h, frame, req.IsFlexible()); body.malformed || req.ReadFrom(body.rest) != nil {
		return nil, badRequest("%s version %d is malformed", kmsg.NameForKey(h.key), h.version)
	}
	return req, nil
}

// reject fails a whole request. It closes the connection only if no response could carry the error.
func (c *conn) reject(h requestHeader, req kmsg.Request, code int16, reason string) error {
	reason = fmt.Sprintf("%s version %d %s", kmsg.NameForKey(h.key), h.version, reason)
	resp := api.Reject(req, code, reason)
	if produce, ok := req.(*kmsg.ProduceRequest); resp == nil || (ok && produce.Acks == 0) {
		return badRequest("%s", reason)
	}
	c.s.warn(logevent.KafkaRequestRefused, "Kafka request refused", c.remoteAttr(), slog.String("reason", reason))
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
	} else if c.View.Refilling && !c.s.racks.isRackAwareFetch(req) { // a consumer with a rack is sent to the leader instead
		return errDataIncomplete
	} else if r.unsupported {
		return c.reject(h, req, api.ErrUnsupportedVersion, "is not served by MortarMQ; see docs/clients/kafka.md")
	}
	switch response, relayed, err := c.relayRequest(h, frame); {
	case err != nil:
		return err
	case relayed && len(response) == 0:
		return c.rejectOverLimit(h, req)
	case relayed:
		return c.write(response)
	}
	defer c.fetcher.release()
	c.s.watchdog.start(&c.watchdogDeadline, c.View.Writable)
	defer c.watchdogDeadline.stop()
	resp := r.serve(c, req)
	if resp == nil {
		if err := c.Context.Err(); err != nil {
			return err
		}
		c.watchdogDeadline.stop()
		return c.rejectOverLimit(h, req)
	}
	if err := c.respond(h, resp); err != nil || c.login.step != rejected {
		return err
	}
	return errLoginFailed
}

func (c *conn) respond(h requestHeader, resp kmsg.Response) error {
	if fetched, ok := resp.(*kmsg.FetchResponse); ok {
		return c.respondToFetch(h, fetched)
	}
	c.watchdogDeadline.stop()                                // only the response to a Fetch still needs the disk
	buf := getBuffer(4096 + int(c.fetcher.reserved.bytes/2)) // see shareFetch
	defer putBuffer(buf)
	*buf = appendResponse(*buf, h, resp)
	return c.write(*buf)
}

func (c *conn) write(frames []byte) error {
	deadline := time.Now().Add(transferTimeout)
	if c.mustLogIn() {
		deadline = c.login.deadline
	}
	_ = c.nc.SetWriteDeadline(deadline)
	_, err := c.nc.Write(frames)
	return err
}

// ensureIngress returns the request queue of c.View.Engine, which must not be nil. Call flushIngress before waiting for
// a queued request.
func (c *conn) ensureIngress() *engine.Ingress {
	if c.engine != c.View.Engine {
		c.flushIngress()
		c.engine, c.ingress = c.View.Engine, c.View.Engine.NewIngress()
	}
	c.unflushed = true
	return c.ingress
}

// awaitReads flushes, and waits for reads that may need the disk.
func (c *conn) awaitReads(g *readGroup) {
	c.readAge.start()
	c.flushIngress()
	g.Wait()
	c.readAge.stop()
}

// flushIngress hands the queued requests to the engine. On an idle broker the engine runs them on this goroutine, which
// then writes the responses too: a lone publish wakes no other thread.
func (c *conn) flushIngress() {
	if !c.unflushed {
		return
	}
	c.unflushed, c.socket.queuedBytes = false, 0
	if c.ingress.Flush() {
		c.pipeline.runningInline.Store(true)
		c.ingress.Lend()
		c.pipeline.runningInline.Store(false)
		c.writeFinishedResponses()
	}
}
