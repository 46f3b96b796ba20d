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
	// maxGroups and maxMemberBytes bound the groups that have members, or had some within emptyLinger.
	maxGroups      = 10_000
	maxMemberBytes = 256 << 20
	emptyLinger    = time.Minute

	sweepEvery = time.Minute
	// expiryGrace lets members find a new leader before it takes their groups for idle, as it would after a long outage.
	expiryGrace = time.Hour
)

// term is the state of all groups during one uninterrupted leadership of this node.
type term struct {
	table table
	log   *slog.Logger
	began time.Time

	roster *roster
	store  catalogStore
	staged stagedOffsets
	// ctx is cancelled, under mu, when the term ends.
	ctx    context.Context
	cancel context.CancelFunc

	// loading is held while the offsets are loaded. It is taken before mu.
	loading sync.Mutex
	// loadingCatalog is the same for the catalog. Replacing the catalog needs both it and mu.
	loadingCatalog sync.Mutex

	// mu makes a commit's generation check and its place in the log one step.
	mu         loopwatch.Mutex
	groups     map[string]*liveGroup
	budget     membership.Budget
	waiting    map[membership.Ticket]chan<- membership.Reply
	lastTicket membership.Ticket
	offsets    *offsets // nil until first needed
	catalog    *catalog // likewise
	warnedFull time.Time
}

// liveGroup is a group's machine and its timer.
type liveGroup struct {
	*membership.Group
	name  string
	timer *time.Timer
	armed time.Duration // when timer fires
	used  time.Time     // when it last had a member or a request
	// adoptedBy is the catalog that has taken over the members, if any.
	adoptedBy *catalog
}

func newTerm(t table, log *slog.Logger) *term {
	ctx, cancel := context.WithCancel(context.Background())
	return &term{
		table: t, log: log, began: time.Now(), ctx: ctx, cancel: cancel,
		store:  catalogStore{enabled: func() bool { return false }},
		groups: map[string]*liveGroup{}, budget: membership.Budget{Limit: maxMemberBytes}, waiting: map[membership.Ticket]chan<- membership.Reply{},
	}
}

// end releases every waiting request with NOT_COORDINATOR. Nothing is written afterwards.
func (t *term) end() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.cancel()
	t.catalog.stopTimers()
	for _, g := range t.groups {
		g.timer.Stop()
	}
}

// open returns a group, which it creates if necessary, or nil at maxGroups. The caller holds mu.
func (t *term) open(name string) *liveGroup {
	g := t.groups[name]
	if g == nil && len(t.groups) < maxGroups {
		g = &liveGroup{Group: membership.New(&t.budget), name: name, armed: membership.Never}
		g.timer = time.AfterFunc(membership.Never, func() { t.tick(g) })
		t.groups[name] = g
	}
	return g
}

// step runs f on a group's machine and carries out the effects. The caller holds mu.
func (t *term) step(g *liveGroup, f func(now time.Duration)) {
	g.used = time.Now()
	now, generation := g.used.Sub(t.began), g.Generation()
	f(now)
	if s, changed := g.Changed(); changed && t.ctx.Err() == nil {
		t.roster.store(g.name, &s)
	}
	for _, r := range g.Replies() {
		t.waiting[r.Ticket] <- r
		delete(t.waiting, r.Ticket)
	}
	if at := g.Deadline(); at < g.armed {
		g.armed = at
		g.timer.Reset(at - now)
	}
	if g.Generation() != generation {
		_, protocol := g.Protocol()
		t.log.Info("Kafka group rebalanced", logevent.KafkaGroupRebalanced.Attr(),
			"group", g.name, "generation", g.Generation(), "members", len(g.Members()), "protocol", protocol)
	}
}

func (t *term) tick(g *liveGroup) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.ctx.Err() != nil {
		return
	}
	g.armed = membership.Never
	t.step(g, func(now time.Duration) {
		for _, id := range g.Tick(now) {
			t.log.Info("Kafka group member timed out", logevent.KafkaMemberExpired.Attr(), "group", g.name, "member", id)
		}
	})
}

// ask runs a request that the machine decides at once. An unknown group has no members. The caller holds mu.
func (t *term) ask(name string, f func(g *membership.Group, now time.Duration) membership.Code) (code int16) {
	g := t.groups[name]
	if g == nil {
		return int16(f(membership.New(&t.budget), 0))
	}
	t.step(g, func(now time.Duration) { code = int16(f(g.Group, now)) })
	return code
}

// await runs a Join or a Sync and waits for its reply. Only a Join creates the group.
func (t *term) await(name string, create bool, f func(*membership.Group, time.Duration, membership.Ticket)) membership.Reply {
	reply := make(chan membership.Reply, 1)
	t.loadCatalog()
	t.mu.Lock()
	g, missing := t.groups[name], membership.UnknownMember
	switch {
	case !t.catalog.usable(): // a failed write may have converted the group
		g, missing = nil, membership.Code(t.unavailable())
	case t.catalog.occupied(name) != nil: // converted since the caller looked
		g, missing = nil, membership.RebalanceInProgress
	case create && t.classicMustWait(name):
		g, missing = nil, membership.Code(codeLoadInProgress)
	case create:
		g, missing = t.open(name), membership.GroupFull
	}
	if g == nil {
		reply <- refusal(int16(missing))
	} else {
		t.lastTicket++
		t.waiting[t.lastTicket] = reply
		t.step(g, func(now time.Duration) { f(g.Group, now, t.lastTicket) })
	}
	t.mu.Unlock()
	select {
	case r := <-reply:
		if r.Code == membership.OK && !t.roster.settle(t.ctx, name) {
			return refusal(t.unavailable())
		}
		return r
	case <-t.ctx.Done():
		return refusal(api.ErrNotCoordinator)
	}
}

func refusal(code int16) membership.Reply {
	return membership.Reply{Code: membership.Code(code), Generation: -1}
}

// withOffsets runs f under mu and returns 0 once everything that f read or changed is committed. With any other code, f's results are void and
// its changes may or may not take effect. f may also use the catalog, whose rows are not waited for.
func (t *term) withOffsets(f func(o *offsets)) int16 {
	t.loadCatalog()
	o := t.load()
	t.mu.Lock()
	if o == nil || o.failed.Load() || !t.catalog.usable() {
		t.mu.Unlock()
		return t.unavailable()
	}
	f(o)
	settled := o.flush()
	t.mu.Unlock()
	select {
	case <-settled:
		if !o.failed.Load() {
			return 0
		}
	case <-t.ctx.Done():
	}
	return t.unavailable()
}

// unavailable returns one of the two codes on which clients look for the coordinator again.
func (t *term) unavailable() int16 {
	if t.ctx.Err() != nil {
		return api.ErrNotCoordinator
	}
	return api.ErrCoordinatorNotAvailable
}

// loaded returns the offsets, or nil if they have to be loaded. The caller holds mu.
func (t *term) loaded() *offsets {
	if t.offsets == nil || t.offsets.failed.Load() {
		return nil
	}
	return t.offsets
}

// barrierRows deletes a row that cannot exist.
func barrierRows() []coord.Row { return []coord.Row{{Key: groupKey("")}} }

func (t *term) writeBarrier(done func(error)) { t.table.WriteKafkaRows(barrierRows(), done) }

// load returns the offsets, which it reads from the table if necessary, or nil if that fails.
func (t *term) load() *offsets {
	t.loading.Lock()
	defer t.loading.Unlock()
	t.mu.Lock()
	o := t.loaded()
	t.mu.Unlock()
	if o != nil {
		return o
	}
	// A write that was reported as failed may still commit. This one commits after all of them.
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
		rows, err = t.table.KafkaRows(t.ctx)
	}
	if err != nil {
		t.log.Debug("cannot load Kafka offsets", "err", err)
		return nil
	}
	o = decodeOffsets(t.table, rows)
	for group, rows := range o.corrupt {
		t.log.Error("a stored Kafka offset is corrupt; stop the group's consumers, note its offsets and delete it",
			logevent.KafkaOffsetsCorrupt.Attr(), "group", group, "err", malformed(rows[0]))
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.offsets = o
	return o
}

// sweep removes what is no longer needed. It calls topics under mu, so that the index has the topic of every offset. A nil index skips the offsets.
func (t *term) sweep(topics func() topicIndex) {
	if t.resume() != 0 {
		return
	}
	t.roster.settleAll(t.ctx)
	var expired []string
	code := t.withOffsets(func(o *offsets) {
		if index := topics(); index != nil {
			staged := t.staged.byGroup("")
			inUse := func(name string) bool {
				return t.groups[name] != nil || t.catalog.consumers[name] != nil || staged[name] != nil ||
					t.catalog.isCorrupt(name)
			}
			expired = o.sweep(index, inUse, time.Since(t.began) > expiryGrace)
			t.catalog.sweep(o)
		}
	})
	if code == 0 {
		for _, name := range expired {
			t.log.Info("deleted the offsets of an idle Kafka group", logevent.KafkaOffsetsExpired.Attr(), "group", name)
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, g := range t.groups {
		if g.Unused() && time.Since(g.used) > emptyLinger {
			t.forget(g)
		}
	}
}

// forget discards a group without members. The caller holds mu.
func (t *term) forget(g *liveGroup) {
	g.timer.Stop()
	g.Discard()
	delete(t.groups, g.name)
}
