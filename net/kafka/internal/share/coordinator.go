// Package share serves Kafka's share groups (KIP-932). The share group G on topic T is the work queue G on T.
//
// Heartbeats only tell a member its topics' partitions and create missing work queues. Records move in share sessions,
// each of which has a worker in the queue of every topic that it fetches. Members and sessions live in the leader's
// memory and end with its leadership; clients then start new ones. Package groups stores a group's type and configs.
package share

import (
	"context"
	"fmt"
	"hash/maphash"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/internal/loopwatch"
	"github.com/mortarmq/mortarmq/net/internal/workqueue"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/groups"
	"github.com/mortarmq/mortarmq/protocol"
)

// The limits of share groups. docs/reference/limits.md lists them.
const (
	// maxSessions and maxMembers are for the whole node. One user may have at most half of each.
	maxSessions = 2000
	maxMembers  = 10_000
	// maxTopics bounds the topics of one member. A session may have twice as many.
	maxTopics = 64
	// maxIDBytes bounds a member id and a rack id.
	maxIDBytes = 255
	// maxAdminEntries bounds the groups or topics that an administrative request names.
	maxAdminEntries = 1024
	// maxDescribedBytes bounds the members' descriptions in one ShareGroupDescribe response. Each member lists all its
	// partitions, so they can be large.
	maxDescribedBytes = 16 << 20

	// commitWaitTimeout bounds how long one request waits for its commits. It is below the clients' usual request
	// timeout.
	commitWaitTimeout = 25 * time.Second
	// leadershipCheckInterval is how often Run checks the leadership and the members' timeouts. It bounds how long a
	// request keeps waiting on a node that no longer leads.
	leadershipCheckInterval = 250 * time.Millisecond
)

// Kafka's error codes, beside those of package api.
const (
	codeInvalidGroupID      int16 = 24
	codeUnknownMemberID     int16 = 25
	codeNonEmptyGroup       int16 = 68
	codeGroupIDNotFound     int16 = 69
	codeGroupMaxSizeReached int16 = 81
	codeFencedMemberEpoch   int16 = 110
	codeInvalidRecordState  int16 = 121
	codeSessionNotFound     int16 = 122
	codeInvalidSessionEpoch int16 = 123
	codeSessionLimitReached int16 = 133
)

// refusal is an error code with an optional message. The zero value means success.
type refusal struct {
	code    int16
	message *string
}

func refuse(code int16, format string, args ...any) refusal {
	return refusal{code, new(fmt.Sprintf(format, args...))}
}

// Counters holds the totals of all share groups. Sessions and LockedRecords are gauges: they hold the current
// numbers. RefusedAtLimit counts the members and sessions that were refused at a limit. The other fields count records.
type Counters struct {
	Sessions, LockedRecords                                         atomic.Int64
	Acquired, Accepted, Released, Rejected, Expired, RefusedAtLimit atomic.Uint64
}

// Options configure a Coordinator.
type Options struct {
	EngineView       func() engine.View
	GroupCoordinator *groups.Coordinator
	Queues           workqueue.Queues
	// TopicName returns the name of the topic that has a Kafka id, or "".
	TopicName func(c *api.Call, id [16]byte) string
	// DefaultLease is the lease of a work queue whose settings do not have one.
	DefaultLease time.Duration
	Logger       *slog.Logger
}

// Coordinator serves share groups while this node leads. Its methods are safe for concurrent use.
type Coordinator struct {
	Counters Counters
	// Pulse is a counter that rises regularly, unless one of the locks that all share groups need is stuck. The watcher
	// of stalled loops reads it.
	Pulse loopwatch.Pulse

	opts       Options
	ctx        context.Context
	groupLocks groupLocks

	mu   sync.Mutex
	term *leaderTerm // nil unless this node leads
}

// leaderTerm is the state of all share groups during one uninterrupted leadership.
type leaderTerm struct {
	engine      *engine.Engine
	epoch       uint32
	ctx         context.Context
	cancel      context.CancelFunc
	members     memberTable
	sessions    sessionTable
	recall      workerRecall
	memberGrace memberGracePeriod
	// defaultMaxAttempts is the broker's delivery_max_attempts, or 0 until a work queue needs it.
	defaultMaxAttempts atomic.Int64
}

// New returns a coordinator that serves until ctx ends. Run must be called too.
func New(ctx context.Context, o Options) *Coordinator {
	return &Coordinator{opts: o, ctx: ctx, groupLocks: groupLocks{seed: maphash.MakeSeed()}}
}

// Routes returns the handlers of all requests but ShareFetch; see Fetch.
func (co *Coordinator) Routes() []api.Route {
	return []api.Route{
		api.NewRoute(1, 1, co.heartbeat), api.NewRoute(1, 2, co.acknowledge), api.NewRoute(1, 1, co.describe),
		api.NewRoute(0, 1, co.describeOffsets),
		api.NewRoute(0, 0, co.alterOffsets), api.NewRoute(0, 0, co.deleteOffsets),
	}
}

// Run follows changes of the leadership, and removes the members whose session has timed out. It returns when the
// coordinator's context ends.
func (co *Coordinator) Run() {
	for sleep(co.ctx, leadershipCheckInterval) {
		co.Pulse.Beat()
		if t := co.refreshTerm(); t != nil {
			t.members.expire(time.Now())
		}
	}
}

// sleep waits for d. It returns false if ctx ends first.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// refreshTerm ends or starts a term if the leadership has changed. It returns the current term, or nil.
func (co *Coordinator) refreshTerm() *leaderTerm {
	co.mu.Lock()
	defer co.mu.Unlock()
	v := co.opts.EngineView()
	leads := v.Writable && !v.Registry.Quarantined() && !api.IsSecondary(&v) && co.ctx.Err() == nil
	if t := co.term; t != nil && (!leads || t.engine != v.Engine || t.epoch != v.Epoch) {
		t.cancel()
		co.term = nil
	}
	if leads && co.term == nil {
		co.term = &leaderTerm{engine: v.Engine, epoch: v.Epoch}
		co.term.memberGrace.startedAt, co.term.recall.log = time.Now(), co.opts.Logger
		co.term.ctx, co.term.cancel = context.WithCancel(co.ctx)
	}
	return co.term
}

// termForGroup validates the group's name, and returns the current leaderTerm. It refuses the request if this node
// cannot coordinate share groups.
func (co *Coordinator) termForGroup(c *api.Call, group string) (*leaderTerm, refusal) {
	if err := protocol.ValidateGroup([]byte(group)); err != nil {
		return nil, refuse(codeInvalidGroupID, "a share group is named like a work queue: %v", err)
	}
	return co.servingTerm(c)
}

func (co *Coordinator) servingTerm(c *api.Call) (*leaderTerm, refusal) {
	t := co.refreshTerm()
	if t == nil || !c.View.Writable || t.engine != c.View.Engine {
		return nil, refusal{code: api.ErrNotCoordinator}
	}
	return t, refusal{}
}

// claimGroup makes an unused id a share group, and returns the group's configs. The caller holds the group's lock.
func (co *Coordinator) claimGroup(q queueAdmin) (configs, refusal) {
	s, code := co.opts.GroupCoordinator.Settings(q.call, q.group)
	if code == 0 && !s.IsShareGroup {
		if code = co.opts.GroupCoordinator.ClaimAsShareGroup(q.call, q.group); code == 0 {
			q.term.memberGrace.groupCreated(q.group)
		}
	}
	if code == codeGroupIDNotFound {
		return nil, refuse(code, "group %q is not a share group: use another id, or delete that group", q.group)
	}
	return s.Configs, refusal{code: code}
}

// groupLocks serializes the changes of a group that take several commits. Each group is hashed to one of a fixed number
// of mutexes.
type groupLocks struct {
	seed    maphash.Seed
	stripes [64]sync.Mutex
}

func (g *groupLocks) lock(group string) (unlock func()) {
	mu := &g.stripes[maphash.String(g.seed, group)%uint64(len(g.stripes))]
	mu.Lock()
	return mu.Unlock
}
