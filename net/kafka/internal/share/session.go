package share

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/internal/connlimit"
	"github.com/mortarmq/mortarmq/internal/workqueue"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

// sessionKey has the user, so that nobody can reach another user's records by guessing a member id.
type sessionKey struct{ user, group, member string }

var (
	// errConnectionLost ends a session whose connection has broken.
	errConnectionLost = errors.New("the client's connection has ended")
	// errClosedByClient ends a session at its client's request.
	errClosedByClient = errors.New("the client has closed the session")
	errNoSession      = refusal{code: codeSessionNotFound}
)

// session is a share session. It ends at its client's request, with the connection that opened it, or with the term.
type session struct {
	key    sessionKey
	term   *term
	ctx    context.Context
	end    context.CancelCauseFunc
	closed chan struct{} // closed when its workers have left
	// interrupt ends the wait of the latest fetch.
	interrupt atomic.Pointer[context.CancelFunc]

	mu     sync.Mutex // held throughout a request
	epoch  int32      // of the next request
	topics []*sessionTopic
}

// sessionTable has a term's sessions. The zero value is empty.
type sessionTable struct {
	byKey      sync.Map
	userQuotas connlimit.Shares
}

func (t *sessionTable) find(key sessionKey) *session {
	found, _ := t.byKey.Load(key)
	s, _ := found.(*session)
	return s
}

// identifySession checks what ShareFetch and ShareAcknowledge have in common. The term is nil if this node does not
// lead.
func (co *Coordinator) identifySession(c *api.Call, group, member *string) (t *term, key sessionKey, r refusal) {
	switch {
	case group == nil:
		return nil, key, errMemberID
	case !mayUseGroup(c, *group):
		return nil, key, errGroupDenied
	case member == nil || !validID(*member):
		return nil, key, errMemberID
	}
	// Later fetches name no partitions, so only this error makes a client leave a former leader.
	if t, r = co.termForGroup(c, *group); r.code == api.ErrNotCoordinator {
		r = errNoSession
	}
	return t, sessionKey{c.Session.User(), *group, *member}, r
}

// openSession starts a session in place of the member's previous one, and locks it.
func (co *Coordinator) openSession(c *api.Call, t *term, key sessionKey) (*session, refusal) {
	if previous := t.sessions.find(key); previous != nil {
		previous.close(nil)
	}
	if held, ok := t.sessions.userQuotas.Acquire(key.user, maxSessions); !ok {
		return nil, refuse(codeSessionLimitReached, "user %q has %d share sessions, which is its share of the "+
			"node's %d", key.user, held, maxSessions)
	}
	co.Counters.Sessions.Add(1)
	s := &session{key: key, term: t, closed: make(chan struct{}), epoch: firstEpoch + 1}
	s.ctx, s.end = context.WithCancelCause(t.ctx)
	s.mu.Lock()
	if rival, ok := t.sessions.byKey.Swap(key, s); ok {
		rival.(*session).end(nil)
	}
	unwatch := context.AfterFunc(c.Context, func() {
		if errors.Is(context.Cause(c.Context), api.ErrLoginLapsed) {
			s.end(nil)
		} else if co.refreshTerm() == t { // otherwise this node has closed the connection
			s.end(errConnectionLost)
		}
	})
	context.AfterFunc(s.ctx, func() {
		unwatch()
		s.leaveQueues()
		t.sessions.byKey.CompareAndDelete(key, s)
		t.sessions.userQuotas.Release(key.user)
		co.Counters.Sessions.Add(-1)
		close(s.closed)
	})
	return s, refusal{}
}

// resume locks an existing session for a request with the given epoch.
func (t *sessionTable) resume(key sessionKey, epoch int32) (*session, refusal) {
	s := t.find(key)
	if s == nil {
		return nil, errNoSession
	}
	s.interruptFetch() // the client has given up on a fetch on another connection
	s.mu.Lock()
	switch {
	case s.ctx.Err() != nil:
		s.mu.Unlock()
		return nil, errNoSession
	case epoch != s.epoch && epoch != finalEpoch:
		s.mu.Unlock()
		return nil, refusal{code: codeInvalidSessionEpoch}
	}
	s.epoch = max(s.epoch+1, 1)
	return s, refusal{}
}

func (s *session) interruptFetch() {
	if interrupt := s.interrupt.Load(); interrupt != nil {
		(*interrupt)()
	}
}

// unlock ends the request with the given epoch, and after the final one the session.
func (s *session) unlock(epoch int32) {
	s.mu.Unlock()
	if epoch == finalEpoch {
		s.close(errClosedByClient)
	}
}

// close ends the session, and waits until its records are available to others.
func (s *session) close(cause error) {
	s.end(cause)
	select {
	case <-s.closed:
	case <-s.term.ctx.Done():
	}
}

// leaveQueues gives up the records that the client holds. They use an attempt if the client has ended the session,
// because one of them may be the reason. They use none if the broker has.
func (s *session) leaveQueues() {
	outcome := workqueue.Returned
	switch cause := context.Cause(s.ctx); {
	case errors.Is(cause, errConnectionLost):
		outcome = workqueue.Lost
	case errors.Is(cause, errClosedByClient):
		outcome = workqueue.Abandoned
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	var leaving sync.WaitGroup
	for _, f := range s.topics {
		leaving.Go(func() { f.leaveQueue(outcome) })
	}
	leaving.Wait()
}

// findTopic returns the session's state for a topic, or nil.
func (s *session) findTopic(id [16]byte) *sessionTopic {
	if i := slices.IndexFunc(s.topics, func(f *sessionTopic) bool { return f.id == id }); i >= 0 {
		return s.topics[i]
	}
	return nil
}

// pruneTopics leaves the work queues of which the client holds nothing, if it wants nothing or they are recalled. It
// also leaves those for which a recall waits no longer.
func (s *session) pruneTopics() {
	s.topics = slices.DeleteFunc(s.topics, func(f *sessionTopic) bool {
		unused := !slices.Contains(f.inSession, true) && f.heldCount() == 0
		if unused || (f.recalled() && f.heldCount() == 0) {
			f.leaveQueue(workqueue.Returned)
		} else if f.recall != nil && f.recall.mustEvict(f) {
			f.leaveQueue(workqueue.Detached)
		}
		return unused
	})
}

// pruneSoon interrupts a waiting fetch, which then prunes the topics. An idle session is pruned in the background.
func (s *session) pruneSoon() {
	s.interruptFetch()
	if s.mu.TryLock() {
		go func() {
			defer s.mu.Unlock()
			s.pruneTopics()
		}()
	}
}
