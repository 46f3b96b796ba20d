package link

import (
	"bytes"
	"context"
	"errors"
	"time"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// IdleTimeout is how long an unused connection is kept. The broker waits longer, so it needs no keepalive.
	IdleTimeout = 10 * time.Second
	// CallTimeout is how long Call keeps retrying, unless its context ends first.
	CallTimeout = time.Minute
)

// errNoRoutes stands for the response of a broker that supports only protocol version 1.
var errNoRoutes = &protocol.Error{Code: protocol.CodeFeatureNotEnabled,
	Message: `spread topics need feature level 2: upgrade every node, then run "mortarmq cluster finalize"`}

// errNoDefinitions stands for the response of a broker that lacks DEFINITION.
var errNoDefinitions = &protocol.Error{Code: protocol.CodeFeatureNotEnabled,
	Message: "the broker is too old for the definitions of spread topics; upgrade it"}

// errNoKafkaLink stands for the response of a broker that lacks KAFKA_LINK.
var errNoKafkaLink = &protocol.Error{Code: protocol.CodeFeatureNotEnabled,
	Message: "the broker is too old to form a Kafka cluster with other replica groups; upgrade it"}

// errNoSettle stands for the response of a broker that lacks SETTLE, and so has no detached leases.
var errNoSettle = &protocol.Error{Code: protocol.CodeUnknownDelivery}

// Call sends one idempotent request over the control connection and returns its result. It retries after broken
// connections, redirects and retriable refusals until ctx ends or CallTimeout has passed. Other calls may use the
// connection between two attempts.
func (ln *Link) Call(ctx context.Context, frame []byte) ([]byte, error) {
	return ln.CallFor(ctx, func(protocol.Features) []byte { return frame })
}

// CallFor is Call for a request that depends on the features of the broker that gets it.
func (ln *Link) CallFor(ctx context.Context, request func(protocol.Features) []byte) ([]byte, error) {
	frame := func(conn *Conn) ([]byte, error) { return request(conn.Broker.Features), nil }
	return ln.call(ctx, &ln.control, Request{Frame: frame}, true)
}

// CallOnce is Call for a request that is not idempotent. It sends it again only after a refusal, and fails if a
// connection breaks before the response.
func (ln *Link) CallOnce(ctx context.Context, frame []byte) ([]byte, error) {
	return ln.call(ctx, &ln.control, Request{Frame: func(*Conn) ([]byte, error) { return frame, nil }}, false)
}

// Request is a request that may change from one attempt to the next.
type Request struct {
	// Frame returns what to send on conn, on which it may first make round trips. Its error fails the attempt.
	Frame func(conn *Conn) ([]byte, error)
	// Retry, unless nil, gets the error of each attempt. Returning false ends the call with that error.
	Retry func(error) bool
}

// CallPooled is Call for requests that are frequent and wait for a commit. They have connections of their own, so
// that several can share a disk flush and none delays a Call.
func (ln *Link) CallPooled(ctx context.Context, request Request) ([]byte, error) {
	return ln.call(ctx, &ln.pooled, request, true)
}

func (ln *Link) call(ctx context.Context, pool *connPool, request Request, idempotent bool) ([]byte, error) {
	ctx, cancel := context.WithCancel(ctx) // also ends with the Link, because Stop waits for the connection
	defer cancel()
	defer context.AfterFunc(ln.ctx, cancel)()
	deadline := time.Now().Add(CallTimeout)
	walk := ln.newSearch()
	var failures callFailures
	for {
		conn, err := pool.acquire(ctx)
		switch {
		case errors.Is(err, ErrClosed):
			return nil, err
		case err != nil:
			return nil, WithLastError(err, failures.last)
		}
		reused, sent := conn != nil, false
		result, addr, err := ln.tryCall(ctx, &conn, walk, func(conn *Conn) ([]byte, error) {
			sent = true
			return request.Frame(conn)
		})
		result = bytes.Clone(result) // it points into the connection's buffer, which the next call reuses
		closed := conn == nil
		pool.release(conn)
		if err == nil {
			return result, nil
		}
		if ln.ctx.Err() != nil {
			return nil, ErrClosed
		}
		if end := ContextErr(ctx); end != nil {
			return nil, WithLastError(end, failures.last)
		}
		code, refused := protocol.CodeOf(err)
		failures.add(addr, err)
		switch {
		case request.Retry != nil && !request.Retry(err):
			return nil, err
		case !refused && sent && !idempotent:
			return nil, err
		case !refused && reused:
			continue // the old connection was dead; a new one is opened at once
		case code == protocol.CodeDLQUnavailable:
			return nil, err // the change is committed, so another attempt would report that there is nothing to do
		case refused && !IsFatal(err) && !IsRedirect(err) && !code.Retriable():
			return nil, err
		}
		if closed {
			walk.recordFailure(addr, refused, err)
			if walk.next() != "" {
				continue
			}
			if end := walk.fatalErr(); end != nil {
				return nil, end
			}
		}
		walk.noteElection(err)
		pause := walk.nextPause()
		if time.Now().Add(pause).After(deadline) {
			return nil, failures.last
		}
		if ctxErr := ctxtime.Sleep(ctx, pause); ctxErr != nil && ln.ctx.Err() == nil {
			return nil, WithLastError(ctxErr, failures.last)
		}
	}
}

// tryCall makes one attempt and returns the address that it tried. It opens *conn if that is nil, and closes and clears
// it if it is of no further use.
func (ln *Link) tryCall(
	ctx context.Context, conn **Conn, walk *nodeSearch, request func(*Conn) ([]byte, error),
) (result []byte, addr string, err error) {
	if *conn == nil {
		addr = walk.nextOrRestart()
		opened, err := ln.Open(ctx, addr, walk.attemptTimeout())
		if err != nil {
			return nil, addr, err
		}
		*conn = opened
	}
	used := *conn
	stop := context.AfterFunc(ctx, used.Close)
	frame, err := request(used)
	if err == nil {
		result, err = ln.exchange(used, frame)
	}
	if !stop() {
		*conn = nil // ctx has ended, the connection is closed
	}
	if err == nil {
		return result, used.Addr, nil
	}
	var refusal *protocol.Error
	if !errors.As(err, &refusal) || ln.ShouldLeave(refusal) || IsNoQuorum(refusal.Code) {
		used.Close()
		*conn = nil
	}
	return nil, used.Addr, err
}

// exchange sends a request and awaits its result, unless the broker would close the connection because it lacks the op.
func (ln *Link) exchange(conn *Conn, frame []byte) ([]byte, error) {
	op, offered := protocol.Op(frame[protocol.LengthSize]), conn.Broker.Features
	switch {
	case !conn.V2 && (op == protocol.OpRoute || op == protocol.OpSetRoute):
		return nil, errNoRoutes
	case op == protocol.OpDefinition && !offered.Has(protocol.FeatureDefinitions):
		return nil, errNoDefinitions
	case op == protocol.OpKafkaLink && !offered.Has(protocol.FeatureKafkaLink):
		return nil, errNoKafkaLink
	case op == protocol.OpSettle && !offered.Has(protocol.FeatureSettle):
		return nil, errNoSettle
	}
	defer ln.Watch(conn)()
	return conn.RoundTrip(op, frame)
}

// ShouldLeave reports whether a refused request must be retried on a new connection, to another node if there is one.
func (ln *Link) ShouldLeave(refusal *protocol.Error) bool {
	return refusal.Code.Closes() || IsFatal(refusal) || IsRedirect(refusal) ||
		(IsNoQuorum(refusal.Code) && len(ln.Nodes.Known()) > 1)
}

// closeIdleConns closes the connections for calls, except those in use.
func (ln *Link) closeIdleConns() {
	ln.control.closeIdle()
	ln.pooled.closeIdle()
}

// callFailures keeps the most informative failure of a call's attempts.
type callFailures struct {
	last error
	// refusedBy is the node that refused for its own reason, such as a write fence. A redirect to it adds nothing.
	refusedBy string
}

func (f *callFailures) add(addr string, err error) {
	if f.refusedBy != "" && leaderOf(err) == f.refusedBy {
		return
	}
	f.last = MostInformative(f.last, err)
	if code, refused := protocol.CodeOf(err); refused && code != protocol.CodeStaleLeaderEpoch {
		f.refusedBy = addr
	} else if refused || addr == f.refusedBy {
		f.refusedBy = ""
	}
}
