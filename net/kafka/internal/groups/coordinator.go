// Package groups is the group coordinator of the Kafka listener. It serves the classic and the consumer protocol, and
// keeps the offsets, types and configs of all groups.
//
// Offsets and members live in tables of the ledger, which are replicated, checkpointed and recovered with it.
package groups

import (
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/headroom"
	"github.com/mortarmq/mortarmq/internal/loopwatch"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

const (
	// maxNameBytes bounds a group id, an instance id, a protocol type and a protocol name.
	maxNameBytes = 512
	// leadershipCheckInterval is how often the coordinator checks that this node still leads. It is short enough for a
	// waiting request to get NOT_COORDINATOR before the listener closes its connection.
	leadershipCheckInterval = 250 * time.Millisecond
	// firstVersionWithMemberEpochs is the first version of OffsetCommit and OffsetFetch for the consumer protocol.
	firstVersionWithMemberEpochs = 9
)

// Kafka's error codes for groups, beside those of packages api and membership.
const (
	codeOffsetMetadataTooLarge   int16 = 12
	codeLoadInProgress           int16 = 14
	codeInvalidGroupID           int16 = 24
	codeInvalidCommitOffsetSize  int16 = 28
	codeNonEmptyGroup            int16 = 68
	codeGroupIDNotFound          int16 = 69
	codeGroupSubscribedToTopic   int16 = 86
	codeUnsupportedAssignor      int16 = 112
	codeInvalidRegularExpression int16 = 128
)

// Coordinator serves Kafka groups while this node leads. Its methods are safe for concurrent use.
type Coordinator struct {
	// Pulse is a counter that rises regularly unless one of the locks that all groups share is stuck. The watcher of
	// stalled loops reads it.
	Pulse loopwatch.Pulse
	// Lookups must be told of the offsets that clients list and fetch.
	Lookups *Lookups

	view    func() engine.View
	log     *slog.Logger
	stop    chan struct{}
	workers sync.WaitGroup

	shareCoordinator ShareCoordinator // nil if share groups are not served
	patterns         patternCache
	admission        admission

	// remoteExtentFunc is set after the coordinator has begun to run.
	remoteExtentFunc atomic.Pointer[RemoteExtentFunc]

	// corruption is a copy of the current list of corrupt groups. Health checks read it, and must not wait for a lock.
	corruption atomic.Pointer[CorruptGroups]

	mu     sync.Mutex
	closed bool
	// term is the state of the groups during the current leadership. It is nil unless this node is the coordinator.
	term       *leaderTerm
	leadership leadership
}

// leadership identifies one period in which this node leads. The zero value means that it does not lead.
type leadership struct {
	engine *engine.Engine
	epoch  uint32
}

// New returns a running coordinator. view reports the node's current role. gate may be nil.
func New(view func() engine.View, gate *headroom.Gate, log *slog.Logger) *Coordinator {
	co := &Coordinator{view: view, admission: newAdmission(gate), log: log, stop: make(chan struct{})}
	co.Lookups = newLookups(co.noteFirstFetch)
	co.runPeriodically(lookupLifetime, co.Lookups.removeExpired)
	co.runPeriodically(leadershipCheckInterval, co.watchTerm)
	co.runPeriodically(cleanupInterval, func() {
		if t := co.refreshTerm(); t != nil {
			t.cleanUpGroups(co.topics)
		}
	})
	return co
}

// Routes returns the handlers for the classic group protocol, for offsets and for the administration of groups.
func (co *Coordinator) Routes() []api.Route {
	return []api.Route{
		api.NewRoute(0, 9, co.joinGroup), api.NewRoute(0, 5, co.syncGroup),
		api.NewRoute(0, 4, co.heartbeat), api.NewRoute(0, 5, co.leaveGroup),
		api.NewRoute(1, 9, co.offsetCommit), api.NewRoute(1, 9, co.offsetFetch), api.NewRoute(0, 0, co.offsetDelete),
		api.NewRoute(0, 5, co.describeGroups), api.NewRoute(0, 5, co.listGroups), api.NewRoute(0, 2, co.deleteGroups),
	}
}

// Close makes waiting and later requests fail with NOT_COORDINATOR. Call it before waiting for the handlers to return.
func (co *Coordinator) Close() {
	co.mu.Lock()
	if !co.closed {
		co.closed = true
		close(co.stop)
	}
	co.mu.Unlock()
	co.refreshTerm()
	co.workers.Wait()
}

// ProbeDisk makes a leader write a record that changes nothing, which reveals a hung disk. It does not wait for the
// outcome.
func (co *Coordinator) ProbeDisk() {
	if v := co.view(); v.Writable && api.IsSecondary(&v) { // a secondary has no leaderTerm
		v.Engine.WriteKafkaRows(barrierRows(), func(error) {})
	} else if t := co.refreshTerm(); t != nil {
		t.writeBarrier(func(error) {})
	}
}

func (co *Coordinator) runPeriodically(interval time.Duration, f func()) {
	co.workers.Go(func() {
		ticker := time.NewTicker(interval)
		defer ticker.Stop()
		for {
			select {
			case <-ticker.C:
				f()
			case <-co.stop:
				return
			}
		}
	})
}

// watchTerm follows changes of the leadership, and updates the list of corrupt groups for health checks. It beats Pulse
// after it has taken and released the shared locks, so that an idle coordinator does not look stalled.
func (co *Coordinator) watchTerm() {
	var found *CorruptGroups
	if t := co.refreshTerm(); t != nil {
		t.mu.Lock()
		found = t.corruption()
		co.admission.report(t)
		t.storeStarts() // those that statistics have noted, or that have waited for the feature level
		t.mu.Unlock()
	} else {
		co.admission.report(nil)
	}
	co.corruption.Store(found)
	co.Pulse.Beat()
}

// refreshTerm ends or starts a leaderTerm if the leadership has changed. It returns the current one, or nil.
func (co *Coordinator) refreshTerm() *leaderTerm {
	co.mu.Lock()
	defer co.mu.Unlock()
	var now leadership
	v := co.view()
	if !co.closed && isCoordinator(&v) {
		now = leadership{v.Engine, v.Epoch}
	}
	if now != co.leadership {
		if co.term != nil {
			co.term.end()
		}
		co.leadership, co.term = now, nil
		if now.engine != nil {
			t := newTerm(now.engine, co.log)
			t.admission = co.admission
			t.mayStoreStarts = featureEnabledFunc(v.Engine, feature.KafkaStarts)
			t.mu.Pulse = &co.Pulse
			t.stagedOffsetAccess = now.engine.KafkaTransactions
			t.memberStore = newMemberStore(v.Engine.KafkaMembers(), v.ClusterID, co.log)
			t.catalogStore = catalogStore{v.Engine.KafkaGroups(), v.ClusterID}
			co.term = t
			co.workers.Go(func() { t.loadClassicGroups() }) // sessions must time out even if no request arrives
			co.workers.Go(t.loadCatalog)
			co.workers.Go(func() { t.loadOffsets() }) // so that health reports corrupt offsets before a client asks
			co.workers.Go(func() { co.noteInheritedAssignments(t, now) })
		}
	}
	return co.term
}

func isCoordinator(v *engine.View) bool {
	return v.Engine != nil && v.Writable && v.Registry != nil && !v.Registry.Quarantined() && !api.IsSecondary(v)
}

func featureEnabledFunc(e *engine.Engine, f feature.Feature) func() bool {
	return func() bool { return feature.Level(e.View().Registry.FeatureLevel()) >= f.Level }
}

// topics returns the current topics if this node is the coordinator. Otherwise it returns nil, because the topics might
// be out of date.
func (co *Coordinator) topics() topicIndex {
	if v := co.view(); isCoordinator(&v) {
		return v.Registry
	}
	return nil
}

// termForGroup checks a group's name, and returns the state of all groups in the current leadership. If this node
// cannot serve the request, it returns an error code.
func (co *Coordinator) termForGroup(c *api.Call, group string) (*leaderTerm, int16) {
	if !validName(group) {
		return nil, codeInvalidGroupID
	}
	return co.servingTerm(c)
}

func (co *Coordinator) servingTerm(c *api.Call) (*leaderTerm, int16) {
	if code := c.CheckIsCoordinator(); code != 0 {
		return nil, code
	}
	if t := co.refreshTerm(); t != nil {
		return t, t.loadClassicGroups()
	}
	return nil, api.ErrNotCoordinator
}

// validName reports whether a name can be shown in metrics and in tab-separated output.
func validName(name string) bool {
	return name != "" && len(name) <= maxNameBytes && utf8.ValidString(name) && !strings.ContainsFunc(name, unicode.IsControl)
}
