package rocketmq

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/connlimit"
)

const (
	// maxSessions bounds the sessions of a node. One user gets half.
	maxSessions = 4096
	// sessionIdle is how long an unused session stays open. It outlasts the 30 s between a client's route queries.
	sessionIdle = 45 * time.Second
	openTimeout = 15 * time.Second
	redialPause = 100 * time.Millisecond
)

var errNoLeader = refuse(pb.Code_HA_NOT_AVAILABLE, "no leader responded in time: retry later")

type dialFunc func(ctx context.Context, token, remote string, opts ...client.Option) (*client.Client, error)

// backend is what the pools share: the way to the brokers, and the limit on sessions.
type backend struct {
	dial        dialFunc
	shares      connlimit.Shares
	limit, open atomic.Int64

	ctx     context.Context // ends all sessions
	cancel  context.CancelFunc
	running sync.WaitGroup
}

func newBackend(dial dialFunc) *backend {
	b := &backend{dial: dial}
	b.limit.Store(maxSessions)
	b.ctx, b.cancel = context.WithCancel(context.Background())
	return b
}

// connect dials until a node accepts or refuses the token. A session that callers share keeps the name and the address
// of the first.
func (b *backend) connect(ctx context.Context, who *caller) (*client.Client, error) {
	for {
		c, err := b.dial(ctx, who.token, who.conn.remote, client.WithName(who.clientID))
		if err == nil || errors.Is(err, client.ErrAuthFailed) || errors.Is(err, client.ErrBackpressure) ||
			!sleep(ctx, redialPause) {
			return c, err
		}
	}
}

// close ends the sessions and waits for them. No call may be in progress.
func (b *backend) close() {
	b.cancel()
	b.running.Wait()
}

// sessionKey says which calls share a session. A pool leaves empty what does not matter to it.
type sessionKey struct {
	token, topic, group, clientID string
	conn                          *conn
}

// pool keeps sessions with one kind of value, such as a Producer, open between calls.
type pool[V any] struct {
	backend *backend
	// inUse keeps a session open that no call uses. finish runs before its Client is closed. Both are optional.
	inUse  func(V) bool
	finish func(value V, cause error)

	mu    sync.Mutex
	byKey map[sessionKey]*session[V]
}

func newPool[V any](b *backend) *pool[V] {
	return &pool[V]{backend: b, byKey: map[sessionKey]*session[V]{}}
}

// session is a Client with a value that was opened on it. Its own goroutine opens and closes both, so a call that gives
// up early does not waste the work.
type session[V any] struct {
	pool   *pool[V]
	key    sessionKey
	cancel context.CancelCauseFunc

	opened chan struct{} // closed when the next three are set
	client *client.Client
	value  V
	err    error

	// Guarded by pool.mu.
	calls int
	idle  *time.Timer
}

// opener makes the value of a new session, whose client is set.
type opener[V any] func(context.Context, *session[V]) (V, error)

// get returns the session of key, and opens it if there is none. The caller must release it.
func (p *pool[V]) get(ctx context.Context, who *caller, key sessionKey, open opener[V]) (*session[V], error) {
	s, err := p.acquire(who, key, open)
	if err != nil {
		return nil, err
	}
	select {
	case <-s.opened:
		err = s.err
	case <-ctx.Done():
		err = errNoLeader
	}
	if err != nil {
		s.release(nil)
		return nil, err
	}
	return s, nil
}

func (p *pool[V]) acquire(who *caller, key sessionKey, open opener[V]) (*session[V], error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	s, b := p.byKey[key], p.backend
	if s == nil {
		limit := int(b.limit.Load())
		if held, ok := b.shares.Acquire(who.User(), limit); !ok {
			return nil, refuse(pb.Code_TOO_MANY_REQUESTS, "user %q has %d producers and consumers, which is its share "+
				"of this node's %d: use fewer, or another node", who.User(), held, limit)
		}
		ctx, cancel := context.WithCancelCause(b.ctx)
		s = &session[V]{pool: p, key: key, cancel: cancel, opened: make(chan struct{})}
		s.idle = time.AfterFunc(sessionIdle, s.expire)
		p.byKey[key] = s
		b.open.Add(1)
		b.running.Go(func() {
			s.run(ctx, who, open)
			b.shares.Release(who.User())
			b.open.Add(-1)
		})
	}
	s.calls++
	return s, nil
}

// matching returns the open sessions whose keys match.
func (p *pool[V]) matching(match func(sessionKey) bool) (found []*session[V]) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for key, s := range p.byKey {
		if match(key) && s.isOpen() {
			found = append(found, s)
		}
	}
	return found
}

func (s *session[V]) run(ctx context.Context, who *caller, open opener[V]) {
	defer s.end(nil)
	opening, cancel := context.WithTimeout(ctx, openTimeout)
	if s.client, s.err = s.pool.backend.connect(opening, who); s.err == nil {
		defer s.client.Close()
		s.value, s.err = open(opening, s)
	}
	cancel()
	if s.err != nil {
		s.end(s.err) // first, so that a call that learns of the error and retries gets a new session
		close(s.opened)
		return
	}
	close(s.opened)
	<-ctx.Done()
	if s.pool.finish != nil {
		s.pool.finish(s.value, context.Cause(ctx))
	}
}

func (s *session[V]) isOpen() bool {
	select {
	case <-s.opened:
		return s.err == nil
	default:
		return false
	}
}

// release ends a call's use of the session. If the call's error means that the session is broken, the next call gets a
// new one: the topic may be created again, or the grant restored.
func (s *session[V]) release(err error) {
	s.pool.mu.Lock()
	defer s.pool.mu.Unlock()
	s.calls--
	switch {
	case err != nil && breaksSession(err):
		s.endLocked(err)
	case s.calls == 0 && s.pool.byKey[s.key] == s:
		s.idle.Reset(sessionIdle)
	}
}

func breaksSession(err error) bool {
	return errors.Is(err, client.ErrUnknownTopic) || errors.Is(err, client.ErrClosed) ||
		errors.Is(err, client.ErrAuthFailed) || errors.Is(err, client.ErrAccessDenied)
}

func (s *session[V]) expire() {
	p := s.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case s.calls > 0 || p.byKey[s.key] != s:
	case p.inUse != nil && s.isOpen() && p.inUse(s.value):
		s.idle.Reset(sessionIdle)
	default:
		s.endLocked(nil)
	}
}

// end has the session closed, even if calls are using it. The first cause is passed to pool.finish.
func (s *session[V]) end(cause error) {
	s.pool.mu.Lock()
	defer s.pool.mu.Unlock()
	s.endLocked(cause)
}

func (s *session[V]) endLocked(cause error) {
	if s.pool.byKey[s.key] == s {
		delete(s.pool.byKey, s.key)
	}
	s.idle.Stop()
	s.cancel(cause)
}

// lookUp calls f with the Client that the caller's lookups share.
func lookUp(ctx context.Context, lookups *pool[struct{}], who *caller, f func(*client.Client) error) error {
	s, err := lookups.get(ctx, who, sessionKey{token: who.token},
		func(context.Context, *session[struct{}]) (struct{}, error) { return struct{}{}, nil })
	if err != nil {
		return err
	}
	defer s.release(nil) // a Client survives every refusal
	return f(s.client)
}
