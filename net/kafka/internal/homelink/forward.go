package homelink

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/protocol"
)

// maxForwardsPerMember bounds the requests that a node forwards to one other replica group at the same time. Each needs
// its own connection.
const maxForwardsPerMember = 16

// ErrHomeSilent means that the home cannot be reached, and that the request has had no effect there.
var ErrHomeSilent = errors.New("the home is silent")

// Forward sends a request to the leader of another member and returns the response. kind is protocol.KafkaLinkRead or
// protocol.KafkaLinkChange.
func (l *Link) Forward(
	ctx context.Context, to kafkahome.Member, kind protocol.KafkaLinkKind, request []byte,
) ([]byte, error) {
	return l.pool.call(ctx, to, protocol.KafkaLink{Kind: kind, Body: request})
}

// ForwardToHome is like Forward, for a request from a secondary's leader to the home. It gives up once the home has not
// responded to reports for silenceTimeout, even if the request's own connection still seems to be open.
func (l *Link) ForwardToHome(
	ctx context.Context, home kafkahome.Member, kind protocol.KafkaLinkKind, request []byte,
) ([]byte, error) {
	for !l.heardHomeWithin(silenceTimeout) {
		if !l.isNewLeader() || ctxtime.Sleep(ctx, pollInterval) != nil {
			return nil, ErrHomeSilent
		}
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		for l.heardHomeWithin(silenceTimeout) && ctxtime.Sleep(ctx, pollInterval) == nil {
		}
		cancel(ErrHomeSilent)
	}()
	response, err := l.Forward(ctx, home, kind, request)
	if err != nil && kind == protocol.KafkaLinkRead && errors.Is(context.Cause(ctx), ErrHomeSilent) {
		err = ErrHomeSilent
	}
	return response, err
}

// connPool holds connections to the other replica groups. Each serves one request at a time. It is safe for concurrent
// use.
type connPool struct {
	dial func(context.Context, kafkahome.Member) (kafkahome.Conn, error)

	mu     sync.Mutex
	closed bool
	byName map[string]*memberConns
}

// memberConns are the connections to one replica group at one set of addresses.
type memberConns struct {
	member kafkahome.Member
	// requestSlots has a token for each request in progress.
	requestSlots chan struct{}
	idle         []kafkahome.Conn // guarded by the pool's lock
}

func (p *connPool) call(ctx context.Context, to kafkahome.Member, m protocol.KafkaLink) ([]byte, error) {
	conns := p.connsOf(to)
	select {
	case conns.requestSlots <- struct{}{}:
		defer func() { <-conns.requestSlots }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	for conn := p.takeIdle(conns); conn != nil; conn = p.takeIdle(conns) {
		result, err := conn.KafkaLink(ctx, m)
		if !errors.Is(err, protocol.CodeAccessDenied) {
			p.putIdle(conns, conn)
			return result, err
		}
		_ = conn.Close() // the connection logged in with a token that has been replaced since
	}
	// One dial tries each node once. During a failover all nodes may refuse the connection, so keep dialing.
	for {
		conn, err := p.dial(ctx, to)
		if err == nil {
			result, err := conn.KafkaLink(ctx, m)
			p.putIdle(conns, conn)
			return result, err
		}
		if errors.Is(err, protocol.CodeAuthFailed) || ctxtime.Sleep(ctx, reportInterval) != nil {
			return nil, err
		}
	}
}

// connsOf returns the connections to a member. If the member has changed, for example in its addresses, connsOf closes
// the old idle connections and starts a new set.
func (p *connPool) connsOf(m kafkahome.Member) *memberConns {
	p.mu.Lock()
	conns := p.byName[m.Group]
	var outdated []kafkahome.Conn
	if conns != nil && !conns.member.Equal(&m) {
		outdated, conns.idle = conns.idle, nil
		conns = nil
	}
	if conns == nil {
		conns = &memberConns{member: m, requestSlots: make(chan struct{}, maxForwardsPerMember)}
		if p.byName == nil {
			p.byName = map[string]*memberConns{}
		}
		p.byName[m.Group] = conns
	}
	p.mu.Unlock()
	closeAll(outdated)
	return conns
}

// takeIdle returns an idle connection, or nil.
func (p *connPool) takeIdle(conns *memberConns) kafkahome.Conn {
	p.mu.Lock()
	defer p.mu.Unlock()
	last := len(conns.idle) - 1
	if last < 0 {
		return nil
	}
	conn := conns.idle[last]
	conns.idle = slices.Delete(conns.idle, last, last+1)
	return conn
}

func (p *connPool) putIdle(conns *memberConns, conn kafkahome.Conn) {
	p.mu.Lock()
	keep := !p.closed && p.byName[conns.member.Group] == conns
	if keep {
		conns.idle = append(conns.idle, conn)
	}
	p.mu.Unlock()
	if !keep {
		_ = conn.Close()
	}
}

func (p *connPool) close() {
	p.mu.Lock()
	var idle []kafkahome.Conn
	for _, conns := range p.byName {
		idle, conns.idle = append(idle, conns.idle...), nil
	}
	p.closed = true
	p.mu.Unlock()
	closeAll(idle)
}

func closeAll(conns []kafkahome.Conn) {
	for _, conn := range conns {
		_ = conn.Close()
	}
}
