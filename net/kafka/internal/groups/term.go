package groups

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/loopwatch"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/membership"
)

const (
	// maxGroups and maxTotalMemberBytes bound the number and the memory of the groups that have members, or had some
	// within emptyGroupLinger.
	maxGroups           = 10_000
	maxTotalMemberBytes = 256 << 20
	emptyGroupLinger    = time.Minute

	cleanupInterval = time.Minute
	// offsetExpiryGrace is how long a new leader waits before it lets any offsets expire. After a long outage every
	// group looks idle, and its members need time to find the new leader.
	offsetExpiryGrace = time.Hour
)

// leaderTerm is the state of all groups during one uninterrupted leadership of this node.
type leaderTerm struct {
	offsetTable offsetTable
	log         *slog.Logger
	startedAt   time.Time

	memberStore        *memberStore
	catalogStore       catalogStore
	stagedOffsetAccess stagedOffsetAccess
	admission          admission
	mayStoreStarts     func() bool
	// ctx is cancelled, under mu, when this node's leadership ends.
	ctx    context.Context
	cancel context.CancelFunc

	// offsetsLoadMu is held while the offsets are loaded. It is taken before mu.
	offsetsLoadMu sync.Mutex
	// catalogLoadMu is held while the catalog is loaded. Both catalogLoadMu and mu must be held to replace the catalog.
	catalogLoadMu sync.Mutex

	// mu guards the fields below. An offset commit holds it from the generation check until its write is submitted, so
	// that no rebalance can come between the two.
	mu                  loopwatch.Mutex
	classicGroups       map[string]*classicGroup
	classicMemoryBudget membership.MemoryBudget
	replyChannels       map[membership.Ticket]chan<- membership.Reply
	lastTicket          membership.Ticket
	offsets             *offsetStore // nil until first needed
	catalog             *catalog     // nil until first needed
	warnedOffsetsFullAt time.Time
}

// classicGroup is the state machine of a group of the classic protocol, and its timer.
type classicGroup struct {
	*membership.Group
	name          string
	timer         *time.Timer
	timerDeadline time.Duration // when timer fires
	lastUsed      time.Time     // when it last had a member or a request
	// convertedInto is nil unless the group was converted to a consumer group. It is then the catalog that has taken
	// over the members.
	convertedInto *catalog
}

func newTerm(t offsetTable, log *slog.Logger) *leaderTerm {
	ctx, cancel := context.WithCancel(context.Background())
	return &leaderTerm{
		offsetTable: t, log: log, startedAt: time.Now(), ctx: ctx, cancel: cancel,
		mayStoreStarts:      func() bool { return false },
		classicGroups:       map[string]*classicGroup{},
		classicMemoryBudget: membership.MemoryBudget{Limit: maxTotalMemberBytes},
		replyChannels:       map[membership.Ticket]chan<- membership.Reply{},
	}
}

// end is called when this node stops leading. It fails every waiting request with NOT_COORDINATOR. Nothing is written
// afterwards.
func (t *leaderTerm) end() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.cancel()
	t.catalog.stopTimers()
	for _, g := range t.classicGroups {
		g.timer.Stop()
	}
}

// ensureClassicGroup returns a classic group, and creates it if necessary. It returns nil if that would exceed
// maxGroups. The caller holds mu.
func (t *leaderTerm) ensureClassicGroup(name string) *classicGroup {
	g := t.classicGroups[name]
	if g == nil && len(t.classicGroups) < maxGroups {
		g = &classicGroup{Group: membership.New(&t.classicMemoryBudget), name: name, timerDeadline: membership.Never}
		g.timer = time.AfterFunc(membership.Never, func() { t.onTimer(g) })
		t.classicGroups[name] = g
	}
	return g
}

// updateClassicGroup runs f on a group's state machine. It then stores changed members, passes on the replies and
// rearms the timer. The caller holds mu.
func (t *leaderTerm) updateClassicGroup(g *classicGroup, f func(now time.Duration)) {
	g.lastUsed = time.Now()
	now, generation := g.lastUsed.Sub(t.startedAt), g.Generation()
	f(now)
	if s, changed := g.TakeSnapshotIfChanged(); changed && t.ctx.Err() == nil {
		t.memberStore.store(g.name, &s)
	}
	for _, r := range g.TakeReplies() {
		t.replyChannels[r.Ticket] <- r
		delete(t.replyChannels, r.Ticket)
	}
	if at := g.NextTickAt(); at < g.timerDeadline {
		g.timerDeadline = at
		g.timer.Reset(at - now)
	}
	if g.Generation() != generation {
		_, protocol := g.Protocol()
		t.log.Info("Kafka group rebalanced", logevent.KafkaGroupRebalanced.Attr(),
			"group", g.name, "generation", g.Generation(), "members", len(g.Members()), "protocol", protocol)
	}
}

func (t *leaderTerm) onTimer(g *classicGroup) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.ctx.Err() != nil {
		return
	}
	g.timerDeadline = membership.Never
	t.updateClassicGroup(g, func(now time.Duration) {
		for _, id := range g.Tick(now) {
			t.log.Info("Kafka group member timed out", logevent.KafkaMemberExpired.Attr(), "group", g.name, "member", id)
		}
	})
}

// runOnClassicGroup runs f on a classic group, for a request that does not wait for other members. For an unknown
// group, f gets a temporary empty one. The caller holds mu.
func (t *leaderTerm) runOnClassicGroup(
	name string, f func(g *membership.Group, now time.Duration) membership.Code,
) (code int16) {
	g := t.classicGroups[name]
	if g == nil {
		return int16(f(membership.New(&t.classicMemoryBudget), 0))
	}
	t.updateClassicGroup(g, func(now time.Duration) { code = int16(f(g.Group, now)) })
	return code
}

// runAndAwaitReply runs f, which passes a Join or a Sync to a classic group, and waits for the reply. If create is set,
// a missing group is created.
func (t *leaderTerm) runAndAwaitReply(
	name string, create bool, f func(*membership.Group, time.Duration, membership.Ticket),
) membership.Reply {
	reply := make(chan membership.Reply, 1)
	t.loadCatalog()
	t.mu.Lock()
	g, missing := t.classicGroups[name], membership.UnknownMember
	switch {
	case !t.catalog.usable(): // a failed write may have converted the group
		g, missing = nil, membership.Code(t.unavailableCode())
	case t.catalog.nonEmptyConsumerGroup(name) != nil: // the group was converted after the caller checked
		g, missing = nil, membership.RebalanceInProgress
	case create && t.classicJoinMustWait(name):
		g, missing = nil, membership.Code(codeLoadInProgress)
	case create:
		g, missing = t.ensureClassicGroup(name), membership.GroupFull
	}
	if g == nil {
		reply <- errorReply(int16(missing))
	} else {
		t.lastTicket++
		t.replyChannels[t.lastTicket] = reply
		t.updateClassicGroup(g, func(now time.Duration) { f(g.Group, now, t.lastTicket) })
	}
	t.mu.Unlock()
	select {
	case r := <-reply:
		if r.Code == membership.OK && !t.memberStore.awaitStored(t.ctx, name) {
			return errorReply(t.unavailableCode())
		}
		return r
	case <-t.ctx.Done():
		return errorReply(api.ErrNotCoordinator)
	}
}

func errorReply(code int16) membership.Reply {
	return membership.Reply{Code: membership.Code(code), Generation: -1}
}

// withOffsets runs f while holding t.mu, and returns 0 once every offset that f read or changed is committed. If it
// returns any other code, the caller must ignore f's results, and f's changes may or may not take effect.
//
// f may also use the catalog, but withOffsets does not wait for the catalog's rows to commit.
func (t *leaderTerm) withOffsets(f func(o *offsetStore)) int16 {
	t.loadCatalog()
	o := t.loadOffsets()
	t.mu.Lock()
	if o == nil || o.failed.Load() || !t.catalog.usable() {
		t.mu.Unlock()
		return t.unavailableCode()
	}
	f(o)
	settled := o.submitChanges()
	t.mu.Unlock()
	select {
	case <-settled:
		if !o.failed.Load() {
			return 0
		}
	case <-t.ctx.Done():
	}
	return t.unavailableCode()
}

// unavailableCode returns NOT_COORDINATOR if this node's leadership has ended, and otherwise COORDINATOR_NOT_AVAILABLE.
// Both make clients look for the coordinator again.
func (t *leaderTerm) unavailableCode() int16 {
	if t.ctx.Err() != nil {
		return api.ErrNotCoordinator
	}
	return api.ErrCoordinatorNotAvailable
}

// cachedOffsets returns the offsets, or nil if they have to be loaded. The caller holds mu.
func (t *leaderTerm) cachedOffsets() *offsetStore {
	if t.offsets == nil || t.offsets.failed.Load() {
		return nil
	}
	return t.offsets
}

// barrierRows returns a write that changes nothing: the deletion of a row that cannot exist.
func barrierRows() []coord.Row { return []coord.Row{{Key: groupKey("")}} }

func (t *leaderTerm) writeBarrier(done func(error)) {
	t.offsetTable.WriteKafkaRows(barrierRows(), done)
}

// loadOffsets returns the offsets, which it reads from the table if necessary, or nil if that fails.
func (t *leaderTerm) loadOffsets() *offsetStore {
	t.offsetsLoadMu.Lock()
	defer t.offsetsLoadMu.Unlock()
	t.mu.Lock()
	o := t.cachedOffsets()
	t.mu.Unlock()
	if o != nil {
		return o
	}
	// A write that was reported as failed may still commit. The barrier commits after all such writes, so the table is
	// read only when their outcome is final.
	barrier := make(chan error, 1)
	t.writeBarrier(func(err error) { barrier <- err })
	var rows []coord.Row
	var err error
	select {
	case err = <-barrier:
	case <-t.ctx.Done():
		return nil
	}
	if err == nil {
		rows, err = t.offsetTable.KafkaRows(t.ctx)
	}
	if err != nil {
		t.log.Debug("cannot load Kafka offsets", "err", err)
		return nil
	}
	o = decodeOffsets(t.offsetTable, rows)
	for group, rows := range o.corruptRows {
		t.log.Error("a stored Kafka offset is corrupt; stop the group's consumers, note its offsets and delete it",
			logevent.KafkaOffsetsCorrupt.Attr(), "group", group, "err", malformedRowError(rows[0]))
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.offsets != nil && t.offsets.starts.onlyInMemory {
		o.starts = t.offsets.starts
	}
	o.mayStoreStarts = t.mayStoreStarts
	t.offsets = o
	return o
}

// cleanUpGroups deletes expired offsets and the offsets of deleted topics, and discards unused groups. It calls the
// function topics while holding mu, so that the result includes the topic of every offset committed so far. If topics
// returns nil, the offsets and the catalog are left alone.
func (t *leaderTerm) cleanUpGroups(topics func() topicIndex) {
	if t.loadClassicGroups() != 0 {
		return
	}
	t.memberStore.awaitAllStored(t.ctx)
	var expired []string
	code := t.withOffsets(func(o *offsetStore) {
		if index := topics(); index != nil {
			staged := t.stagedOffsetAccess.byGroup("")
			inUse := func(name string) bool {
				return t.classicGroups[name] != nil || t.catalog.consumerGroups[name] != nil || staged[name] != nil ||
					t.catalog.isCorrupt(name)
			}
			expire := time.Since(t.startedAt) > offsetExpiryGrace
			expired = o.removeExpired(index, inUse, expire)
			t.catalog.removeIdleGroups(o)
			o.starts.removeObsolete(o, index, inUse, expire)
		}
	})
	if code == 0 {
		for _, name := range expired {
			t.log.Info("deleted the offsets of an idle Kafka group", logevent.KafkaOffsetsExpired.Attr(), "group", name)
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, g := range t.classicGroups {
		if g.Unused() && time.Since(g.lastUsed) > emptyGroupLinger {
			t.discardClassicGroup(g)
		}
	}
}

// discardClassicGroup discards a group without members. The caller holds mu.
func (t *leaderTerm) discardClassicGroup(g *classicGroup) {
	g.timer.Stop()
	g.ReleaseBudget()
	delete(t.classicGroups, g.name)
}
