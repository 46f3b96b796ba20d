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

// errBadRequest marks what closes a connection because Kafka has no response for it.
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

	// cancel ends Context. due is for waits other than those of the pipeline.
	cancel  context.CancelCauseFunc
	due     dueTick
	reading readAge

	login    login
	listing  listing
	pipeline pipeline
	fetcher  fetcher
	ahead    readAhead

	// ingress leads to engine. unflushed is set while it holds requests.
	engine    *engine.Engine
	ingress   *engine.Ingress
	unflushed bool
}

func newConn(s *Server, tcp *net.TCPConn) *conn {
	c := &conn{s: s, tcp: tcp, nc: tcp}
	c.Call = api.Call{Host: tcp.RemoteAddr().(*net.TCPAddr).IP.String(), Broker: s.opts.Broker}
	c.Context, c.cancel = context.WithCancelCause(s.ctx)
	c.socket.init(tcp, c.flush)
	c.Queues = &s.transactionQueues
	c.login.deadline = time.Now().Add(s.opts.LoginTimeout)
	return c
}

func (c *conn) serve() {
	err := c.startTLS()
	for err == nil && c.Context.Err() == nil {
		err = c.next()
	}
	c.flush()
	c.pipeline.close()
	c.ahead.discard()
	c.fetcher.incremental.abandon(&c.s.fetchSessions)
	if errors.Is(err, errBadRequest) {
		c.s.counters.badRequests.Add(1)
		c.s.warn(logevent.KafkaBadRequest, "Kafka connection closed", c.remote(), slog.Any("error", err))
	}
	c.logTLSFailure(err)
	if c.login.lapsing {
		if c.cancel(api.ErrLoginLapsed); c.Session.Expired() {
			c.Session.LogExpired()
		}
	}
	turnedAway := errors.Is(err, errNoData) || errors.Is(err, errNoHome)
	if turnedAway || c.login.lapsing && c.login.step != rejected { // a refusal must reach the client
		c.reset()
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
	c.s.warn(logevent.KafkaTLSFailed, msg, c.remote(), slog.String("client", c.ClientID), slog.Any("error", err))
}

// reset turns a client away for now; the protocol has no way to say why. It must not see an orderly close: before the
// first response, franz-go takes that for a missing TLS or SASL setting and fails its buffered records.
func (c *conn) reset() {
	_ = c.tcp.SetLinger(0)
	_ = c.tcp.Close()
}

func (c *conn) remote() slog.Attr { return slog.String("remote", c.tcp.RemoteAddr().String()) }

// next reads and handles one request.
func (c *conn) next() error {
	c.expireReadAhead()
	size, err := c.nextSize()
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
	if kmsg.Key(h.key) == kmsg.Produce && !r.unserved {
		return c.readProduce(h, size)
	}
	c.flush()
	if c.pipeline.wait(); c.Context.Err() != nil {
		return c.Context.Err() // the client may have given up on this request long ago
	}
	held, err := c.reserve(size, charge{c.s.memory.decoded, int64(size) * decodedFactor})
	if err != nil {
		return err
	}
	c.Release = held.release
	defer held.release()
	frame := make([]byte, size) // not pooled, so that handlers may keep parts of it
	if _, err := io.ReadFull(c.in, frame); err != nil {
		return err
	}
	return c.handle(h, r, frame)
}

// nextSize waits for a request and consumes its size.
func (c *conn) nextSize() (int, error) {
	c.socket.makeRoom(sizeLen)
	c.readWithin(idleTimeout)
	b, err := c.in.Peek(sizeLen)
	if err != nil {
		return 0, err
	}
	size := int(int32(be.Uint32(b)))
	c.socket.makeRoom(size)
	if _, err = c.in.Discard(sizeLen); size > c.in.Buffered() {
		c.readWithin(transferTimeout)
	}
	return size, err
}

func (c *conn) readWithin(d time.Duration) {
	deadline := c.login.deadline
	if !c.mustLogIn() && !c.login.lapsing {
		deadline = time.Now().Add(d)
	}
	_ = c.nc.SetReadDeadline(deadline) // a closed connection fails the read
}

// peekHeader decides from a request's first bytes whether it is read at all.
func (c *conn) peekHeader(size int) (h header, r route, err error) {
	if size < minRequestLen || size > maxProduceBytes {
		return h, r, badRequest("its size is %d bytes; check that the client speaks Kafka, and TLS only if the broker does", size)
	}
	b, err := c.in.Peek(minRequestLen)
	if err != nil {
		return h, r, err
	}
	h = header{int16(be.Uint16(b)), int16(be.Uint16(b[2:])), int32(be.Uint32(b[4:]))}
	r, known := c.s.routeOf(h)
	if !known {
		return h, r, badRequest("%s (key %d) version %d is unknown", kmsg.NameForKey(h.key), h.key, h.version)
	}
	if err := c.admit(h, r); err != nil {
		return h, r, err
	}
	limit := maxRequestBytes
	if c.Session == nil {
		limit = maxLoginBytes
	} else if kmsg.Key(h.key) == kmsg.Produce && !r.unserved {
		limit = maxProduceBytes
	}
	if size > limit {
		return h, r, badRequest("%s has %d bytes, and the limit is %d", kmsg.NameForKey(h.key), size, limit)
	}
	return h, r, nil
}

// reserve waits for the memory of a request. large is what it costs unless it is small.
func (c *conn) reserve(size int, large charge) (charge, error) {
	held := large
	switch {
	case c.Session == nil:
		if held = (charge{c.s.memory.login, int64(size)}); size <= smallRequestBytes {
			return charge{}, nil
		} else if !held.budget.TryAcquire(held.bytes) {
			return charge{}, badRequest("too many large requests before login are in progress")
		}
		return held, nil
	case size <= smallRequestBytes:
		if _, err := c.in.Peek(size); err != nil {
			return charge{}, err
		}
		held = charge{c.s.memory.small, int64(size)}
	}
	if !held.budget.TryAcquire(held.bytes) {
		c.flush()
		c.s.watchdog.start(&c.due, c.Broker.View().Writable)
		defer c.due.stop()
		if err := held.budget.Acquire(c.Context, held.bytes); err != nil {
			return charge{}, err
		}
		c.readWithin(transferTimeout)
	}
	return held, nil
}

// begin sets up c.Call for a request and returns a cursor at its body.
func (c *conn) begin(h header, frame []byte, flexible bool) cursor {
	body := cursor{rest: frame[minRequestLen:]}
	if id := body.string(); string(id) != c.ClientID { // never compact
		c.ClientID = string(id)
		c.listing.client.Store(new(protocol.CleanClientName(c.ClientID)))
	}
	body.flexible = flexible
	body.skipTags()
	c.Key = h.key
	c.Refresh()
	return body
}

// decode sets up c.Call for a request and decodes it.
func (c *conn) decode(h header, frame []byte) (kmsg.Request, error) {
	req := kmsg.RequestForKey(h.key)
	req.SetVersion(h.version)
	if body := c.begin(h, frame, req.IsFlexible()); body.bad || req.ReadFrom(body.rest) != nil {
		return nil, badRequest("%s version %d is malformed", kmsg.NameForKey(h.key), h.version)
	}
	return req, nil
}

// reject fails a whole request. It closes the connection only if no response could carry the error.
func (c *conn) reject(h header, req kmsg.Request, code int16, reason string) error {
	reason = fmt.Sprintf("%s version %d %s", kmsg.NameForKey(h.key), h.version, reason)
	resp := api.Reject(req, code, reason)
	if produce, ok := req.(*kmsg.ProduceRequest); resp == nil || ok && produce.Acks == 0 {
		return badRequest("%s", reason)
	}
	c.s.warn(logevent.KafkaRequestRefused, "Kafka request refused", c.remote(), slog.String("reason", reason))
	return c.write(appendResponse(nil, h, resp))
}

func (c *conn) rejectOverLimit(h header, req kmsg.Request) error {
	return c.reject(h, req, api.ErrInvalidRequest, "exceeds a limit; see docs/reference/limits.md")
}

// handle serves any request but a served version of Produce.
func (c *conn) handle(h header, r route, frame []byte) error {
	if kmsg.Key(h.key) == kmsg.ApiVersions {
		return c.respond(c.s.apiVersions(h)) // nothing in its body matters
	}
	req, err := c.decode(h, frame)
	if err != nil {
		return err
	} else if c.View.Refilling && !c.s.racks.applyTo(req) { // a consumer with a rack is sent to the leader instead
		return errNoData
	} else if r.unserved {
		return c.reject(h, req, api.ErrUnsupportedVersion, "is not served by MortarMQ; see docs/clients/kafka.md")
	}
	switch response, relayed, err := c.relay(h, frame); {
	case err != nil:
		return err
	case relayed && len(response) == 0:
		return c.rejectOverLimit(h, req)
	case relayed:
		return c.write(response)
	}
	defer c.fetcher.release()
	c.s.watchdog.start(&c.due, c.View.Writable)
	defer c.due.stop()
	resp := r.serve(c, req)
	if resp == nil {
		if err := c.Context.Err(); err != nil {
			return err
		}
		c.due.stop()
		return c.rejectOverLimit(h, req)
	}
	if err := c.respond(h, resp); err != nil || c.login.step != rejected {
		return err
	}
	return errLoginFailed
}

func (c *conn) respond(h header, resp kmsg.Response) error {
	if fetched, ok := resp.(*kmsg.FetchResponse); ok {
		return c.respondToFetch(h, fetched)
	}
	c.due.stop()                                         // only the response to a Fetch still needs the disk
	buf := getBuffer(4096 + int(c.fetcher.held.bytes/2)) // see shareFetch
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

// intake returns the way into c.View.Engine, which is not nil. Call flush before waiting for what it is given.
func (c *conn) intake() *engine.Ingress {
	if c.engine != c.View.Engine {
		c.flush()
		c.engine, c.ingress = c.View.Engine, c.View.Engine.NewIngress()
	}
	c.unflushed = true
	return c.ingress
}

// awaitReads flushes, and waits for reads that may need the disk.
func (c *conn) awaitReads(g *readGroup) {
	c.reading.start()
	c.flush()
	g.Wait()
	c.reading.stop()
}

// flush hands the queued requests to the engine. On an idle broker the engine runs them on this goroutine, which then writes the responses
// too: a lone publish wakes no other thread.
func (c *conn) flush() {
	if !c.unflushed {
		return
	}
	c.unflushed, c.socket.queued = false, 0
	if c.ingress.Flush() {
		c.pipeline.inline.Store(true)
		c.ingress.Lend()
		c.pipeline.inline.Store(false)
		c.writeFinished()
	}
}
