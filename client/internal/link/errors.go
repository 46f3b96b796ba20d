package link

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// Package client exports these errors and documents them for its users.
var (
	ErrClosed = errors.New("client: closed")
	ErrNoTLS  = errors.New("client: the broker does not speak TLS (see its tls_cert_file setting)")

	ErrBrokerTooOld error = brokerTooOldError{}
)

// brokerTooOldError counts as the broker's refusal of CONNECT, so that a search goes on to the other nodes, and gives up
// if all of them are too old.
type brokerTooOldError struct{}

func (brokerTooOldError) Error() string {
	return "the broker is older than 0.9.0: upgrade the brokers first, or use a client of their release"
}

func (e brokerTooOldError) Unwrap() error {
	return &protocol.Error{Code: protocol.CodeUnsupportedVersion, RequestOp: protocol.OpConnect, Message: e.Error()}
}

// ErrReconnect ends a connection that the session closes deliberately, for example to read from another node. The node
// has not failed, so the session connects again at once.
var ErrReconnect = errors.New("client: the session gave up its connection")

// IsFatal reports whether reconnecting to the same node cannot help: it rejects this client, or needs repair.
func IsFatal(err error) bool {
	code, ok := protocol.CodeOf(err)
	if !ok {
		return false
	}
	switch code {
	case protocol.CodeAuthFailed, protocol.CodeUnsupportedVersion, protocol.CodeUnknownOp,
		protocol.CodeMetadataQuarantined:
		return true
	default:
		return false
	}
}

// IsRedirect reports whether err comes from a node that cannot serve because another node is, or will be, the leader.
func IsRedirect(err error) bool {
	code, ok := protocol.CodeOf(err)
	return ok && (code == protocol.CodeStaleLeaderEpoch || code == protocol.CodeCatchupRequired)
}

// errLeaderReplaced ends a connection to a node that was replaced as the leader, and has not said so itself. Unlike a
// redirect, it leaves the outcome of the requests in flight unknown.
var errLeaderReplaced = errors.New("another node has been elected leader")

// IsLeaderChange reports whether a connection ended with err because its node no longer leads.
func IsLeaderChange(err error) bool { return IsRedirect(err) || errors.Is(err, errLeaderReplaced) }

// IsNoQuorum reports whether code comes from a leader that has lost its followers. Either they are down, or it is
// isolated and another node leads.
func IsNoQuorum(code protocol.ErrorCode) bool {
	switch code {
	case protocol.CodeQuorumLost, protocol.CodeReadOnlyDegraded, protocol.CodeInSyncReplicasNotEnough,
		protocol.CodeLeaseExpired, protocol.CodeMetadataReadOnly:
		return true
	default:
		return false
	}
}

// leaderAddrInError returns the address in a follower's refusal, "leader=<node_id> <host:port>", or "" if there is
// none.
func leaderAddrInError(err error) string {
	var refusal *protocol.Error
	if !errors.As(err, &refusal) || refusal.Code != protocol.CodeStaleLeaderEpoch {
		return ""
	}
	_, rest, _ := strings.Cut(refusal.Message, "leader=")
	words := strings.Fields(rest)
	if len(words) < 2 {
		return ""
	}
	host, port, err := net.SplitHostPort(words[1])
	if err != nil || host == "" || !IsValidPort(port) {
		return ""
	}
	return words[1]
}

// connectError is a failure to connect or log in to one node.
type connectError struct {
	addr string
	err  error
}

func (e *connectError) Error() string { return fmt.Sprintf("connect to %s: %v", e.addr, e.err) }

func (e *connectError) Unwrap() error { return e.err }

// cause describes the failure without the node's address.
func (e *connectError) cause() string {
	if op, ok := errors.AsType[*net.OpError](e.err); ok && op.Op == "dial" {
		return op.Err.Error()
	}
	return e.err.Error()
}

// UnreachableError holds the errors of connecting to each of several nodes.
type UnreachableError struct{ Problems []error }

func (u *UnreachableError) Error() string {
	var addrs []string
	var cause string
	for _, err := range u.Problems {
		if failed, ok := errors.AsType[*connectError](err); ok && (cause == "" || cause == failed.cause()) {
			addrs, cause = append(addrs, failed.addr), failed.cause()
		}
	}
	if len(addrs) == len(u.Problems) {
		return fmt.Sprintf("could not connect to any node (%s): %s", strings.Join(addrs, ", "), cause)
	}
	var b strings.Builder
	b.WriteString("could not connect to any node")
	for i, err := range u.Problems {
		b.WriteString([]string{": ", "; "}[min(i, 1)])
		b.WriteString(err.Error())
	}
	return b.String()
}

func (u *UnreachableError) Unwrap() []error { return u.Problems }

// MoreInformativeError returns which of two successive errors to report; the parameter last is the earlier one. That is
// normally the later one, but a node's refusal is preferred to a later failure to reach a node. If the refusal named
// the unreachable node as the leader, the result combines both errors.
func MoreInformativeError(last, later error) error {
	_, refused := protocol.CodeOf(later)
	m := (*deadLeaderError)(nil)
	if refused && errors.As(last, &m) && m.refusal.Error() == later.Error() {
		return last // the same redirect; the leader is presumably still down
	}
	if _, said := protocol.CodeOf(last); refused || !said {
		return later
	}
	leader := leaderAddrInError(last)
	if leader == "" || later == nil || !strings.Contains(later.Error(), leader) {
		return last
	}
	if errors.As(last, &m) {
		last = m.refusal
	}
	return &deadLeaderError{last, later}
}

// deadLeaderError is a redirect to a leader that cannot be reached.
type deadLeaderError struct{ refusal, cause error }

func (m *deadLeaderError) Error() string {
	return fmt.Sprintf("%v, which can't be reached: %v", m.refusal, m.cause)
}

func (m *deadLeaderError) Unwrap() []error { return []error{m.refusal, m.cause} }

// WithLastError adds the failure of the last attempt, if any, to the error of a context that has ended.
func WithLastError(ctxErr, last error) error {
	if last == nil {
		return ctxErr
	}
	return fmt.Errorf("%w; the last attempt: %w", ctxErr, last)
}

// ContextErr is like ctx.Err, but reports a passed deadline even if the context's timer has not fired yet. A connection
// with the same deadline may time out first.
func ContextErr(ctx context.Context) error {
	if deadline, ok := ctx.Deadline(); ok && ctx.Err() == nil && !time.Now().Before(deadline) {
		return context.DeadlineExceeded
	}
	return ctx.Err()
}
