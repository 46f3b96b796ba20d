package share

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/internal/connlimit"
	"github.com/mortarmq/mortarmq/net/internal/workqueue"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

// sessionKey identifies a share session. It includes the user, so that nobody can reach another user's records by
// guessing a member id.
type sessionKey struct{ user, group, member string }

var (
	// errConnectionLost ends a session whose connection has broken.
	errConnectionLost = errors.New("the client's connection has ended")
	// errClosedByClient ends a session at its client's request.
	errClosedByClient = errors.New("the client has closed the session")
	errNoSession      = refusal{code: codeSessionNotFound}
)

// session is a share session. It ends when its client closes it, when the connection that opened it ends, or when this
// node stops leading.
type session struct {
	key    sessionKey
	term   *leaderTerm
	ctx    context.Context
	cancel context.CancelCauseFunc
	closed chan struct{} // closed when its workers have left
	// cancelFetchWait makes the latest fetch stop waiting for records.
	cancelFetchWait atomic.Pointer[context.CancelFunc]

	mu        sync.Mutex // held throughout a request
	nextEpoch int32      // the session epoch that the next request must have
	topics    []*sessionTopic
}

// sessionTable has the sessions of one leaderTerm. The zero value is empty.
type sessionTable struct {
	byKey      sync.Map
	userQuotas connlimit.Shares
}

func (t *sessionTable) find(key sessionKey) *session {
	found, _ := t.byKey.Load(key)
	s, _ := found.(*session)
	return s
}

// identifySession checks the group id, the member id and the grant of a ShareFetch or ShareAcknowledge request. It
// returns the term and the key of the request's session. The term is nil if the request is refused.
func (co *Coordinator) identifySession(c *api.Call, group, member *string) (t *leaderTerm, key sessionKey, r refusal) {
	switch {
	case group == nil:
		return nil, key, errInvalidMemberID
	case !mayUseGroup(c, *group):
		return nil, key, errGroupDenied
	case member == nil || !validID(*member):
		return nil, key, errInvalidMemberID
	}
	// A node that does not lead responds with SHARE_SESSION_NOT_FOUND, the only error that makes a client stop using
	// it. An error for each partition would not work, because a session's later fetches name no partitions.
	if t, r = co.termForGroup(c, *group); r.code == api.ErrNotCoordinator {
		r = errNoSession
	}
	return t, sessionKey{c.Session.User(), *group, *member}, r
}

// openSession starts a session in place of the member's previous one, and locks it.
func (co *Coordinator) openSession(c *api.Call, t *leaderTerm, key sessionKey) (*session, refusal) {
	if previous := t.sessions.find(key); previous != nil {
		previous.close(nil)
	}
	if held, ok := t.sessions.userQuotas.Acquire(key.user, maxSessions); !ok {
		return nil, refuse(codeSessionLimitReached, "user %q has %d share sessions, which is its share of the "+
			"node's %d", key.user, held, maxSessions)
	}
	co.Counters.Sessions.Add(1)
	s := &session{key: key, term: t, closed: make(chan struct{}), nextEpoch: openingEpoch + 1}
	s.ctx, s.cancel = context.WithCancelCause(t.ctx)
	s.mu.Lock()
	if rival, ok := t.sessions.byKey.Swap(key, s); ok {
		rival.(*session).cancel(nil)
	}
	unwatch := context.AfterFunc(c.Context, func() {
		if errors.Is(context.Cause(c.Context), api.ErrLoginLapsed) {
			s.cancel(nil)
		} else if co.refreshTerm() == t { // otherwise this node has closed the connection
			s.cancel(errConnectionLost)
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

// lockExisting locks an existing session for a request with the given epoch.
func (t *sessionTable) lockExisting(key sessionKey, epoch int32) (*session, refusal) {
	s := t.find(key)
	if s == nil {
		return nil, errNoSession
	}
	s.interruptFetch() // a fetch that still waits came on a connection that the client has abandoned
	s.mu.Lock()
	switch {
	case s.ctx.Err() != nil:
		s.mu.Unlock()
		return nil, errNoSession
	case epoch != s.nextEpoch && epoch != closingEpoch:
		s.mu.Unlock()
		return nil, refusal{code: codeInvalidSessionEpoch}
	}
	s.nextEpoch = max(s.nextEpoch+1, 1)
	return s, refusal{}
}

func (s *session) interruptFetch() {
	if interrupt := s.cancelFetchWait.Load(); interrupt != nil {
		(*interrupt)()
	}
}

// unlock releases the session at the end of a request. If the request had closingEpoch, it also closes the session.
func (s *session) unlock(epoch int32) {
	s.mu.Unlock()
	if epoch == closingEpoch {
		s.close(errClosedByClient)
	}
}

// close ends the session, and waits until its records are available to others.
func (s *session) close(cause error) {
	s.cancel(cause)
	select {
	case <-s.closed:
	case <-s.term.ctx.Done():
	}
}

// leaveQueues leaves all work queues, and gives up the records that the client holds. If the client has closed the
// session or lost its connection, that costs each record an attempt, because one of them may have made the client fail.
// If the broker has ended the session, it costs none.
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

// leaveUnneededQueues leaves a topic's work queue once the client holds none of its records, in two cases: the session
// has no partition of the topic, or a workerRecall has told the worker to leave. It also leaves a queue whose records
// the client still holds, if the recall has stopped waiting for them.
func (s *session) leaveUnneededQueues() {
	s.topics = slices.DeleteFunc(s.topics, func(f *sessionTopic) bool {
		unused := !slices.Contains(f.partitionInSession, true) && f.lockedRecordCount() == 0
		if unused || (f.isRecalled() && f.lockedRecordCount() == 0) {
			f.leaveQueue(workqueue.Returned)
		} else if f.recall != nil && f.recall.mustEvict(f) {
			f.leaveQueue(workqueue.Detached)
		}
		return unused
	})
}

// leaveUnneededQueuesSoon makes the session run leaveUnneededQueues soon. It interrupts a waiting fetch, which makes
// that call before it responds. If no request is in progress, leaveUnneededQueuesSoon makes the call on
// a new goroutine.
func (s *session) leaveUnneededQueuesSoon() {
	s.interruptFetch()
	if s.mu.TryLock() {
		go func() {
			defer s.mu.Unlock()
			s.leaveUnneededQueues()
		}()
	}
}
