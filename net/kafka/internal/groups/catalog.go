package groups

import (
	"strconv"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/net/kafka/internal/reconcile"
)

const (
	// maxCatalogBytes bounds the catalog's estimated memory. The stored rows are smaller than that estimate, so the
	// ledger table never reaches its own limit.
	maxCatalogBytes     = 120 << 20
	recordOverheadBytes = 256

	defaultSessionTimeout    = 45 * time.Second
	defaultHeartbeatInterval = time.Second
)

// catalog holds the types and configs of the groups, and the members of the consumer protocol. It shows them as they
// will be once all queued rows have committed, so a response about a group must wait for that group's rows. After a
// failed write, the catalog is discarded and loaded again.
//
// leaderTerm.mu guards the catalog.
type catalog struct {
	term         *leaderTerm
	writeQueue   rowQueue
	groupRecords map[string]groupRecord
	// consumerGroups has the groups that have members of the consumer protocol, or had some within emptyGroupLinger.
	consumerGroups map[string]*consumerGroup
	// lastWriteByGroup has each group's latest write, at least until it has committed.
	lastWriteByGroup map[string]*rowBatch
	// corruptRowDeletions maps each group whose rows could not be loaded to the writes that would delete those rows.
	// Such a group has no entry in groupRecords, and accepts no members, commits or configs until it is deleted.
	corruptRowDeletions map[string][]coord.Row
	budget              reconcile.MemoryBudget
}

// catalogStore is the table in the ledger where the catalog of Kafka groups is stored.
type catalogStore struct {
	table rowTable
	// clusterID is stored in each member's row; see memberStore.clusterID.
	clusterID [16]byte
}

// consumerGroup is the state machine of a group of the consumer protocol, and its timer.
type consumerGroup struct {
	*reconcile.Group
	name          string
	timer         *time.Timer
	timerDeadline time.Duration // when timer fires
	lastUsed      time.Time
}

func (g groupRecord) size(group string) int {
	if g.isDefault() {
		return 0
	}
	n := recordOverheadBytes + len(group)
	for name, value := range g.configs {
		n += recordOverheadBytes + len(name) + len(value)
	}
	return n
}

// durationConfig returns the value of a group config that is given in milliseconds. If the config is not set, it
// returns the parameter standard.
func (g groupRecord) durationConfig(config string, standard time.Duration) time.Duration {
	if ms, err := strconv.ParseInt(g.configs[config], 10, 32); err == nil && ms > 0 {
		return time.Duration(ms) * time.Millisecond
	}
	return standard
}

func (g groupRecord) sessionTimeout() time.Duration {
	return g.durationConfig("consumer.session.timeout.ms", defaultSessionTimeout)
}

func (g groupRecord) heartbeatInterval() time.Duration {
	return g.durationConfig("consumer.heartbeat.interval.ms", min(defaultHeartbeatInterval, g.sessionTimeout()/3))
}

// usable reports whether the catalog is loaded, none of its writes has failed, and this node's leadership has not
// ended.
func (k *catalog) usable() bool {
	return k != nil && !k.writeQueue.failed.Load() && k.term.ctx.Err() == nil
}

func (k *catalog) stopTimers() {
	if k != nil {
		for _, g := range k.consumerGroups {
			g.stopTimer()
		}
	}
}

func (g *consumerGroup) stopTimer() {
	if g.timer != nil {
		g.timer.Stop()
	}
}

// recordFits reports whether the memory budget allows replacing a group's record with next.
func (k *catalog) recordFits(group string, next groupRecord) bool {
	growth := next.size(group) - k.groupRecords[group].size(group)
	return k.budget.Fits(growth) && k.term.admission.checkRecord(k.term, group, growth) == nil
}

// putRecord replaces a group's record. It queues the group's row, followed by the given rows of its members.
func (k *catalog) putRecord(group string, next groupRecord, members ...coord.Row) {
	k.budget.Used += next.size(group) - k.groupRecords[group].size(group)
	k.groupRecords[group] = next
	if next.isDefault() {
		delete(k.groupRecords, group)
	}
	k.lastWriteByGroup[group] = k.writeQueue.add(append([]coord.Row{next.row(group)}, members...)...)
}

// resetGroupType resets the type of a group without members, so that a group of any type can use the id. As in Kafka,
// the group's configs are kept.
func (k *catalog) resetGroupType(group string) {
	if record := k.groupRecords[group]; record.kind != classicType {
		k.discardConsumerGroup(group)
		k.putRecord(group, groupRecord{configs: record.configs})
	}
}

func (k *catalog) ensureConsumerGroup(group string) *consumerGroup {
	g := k.consumerGroups[group]
	if g == nil {
		g = &consumerGroup{Group: reconcile.New(&k.budget, k.groupRecords[group].epoch), name: group,
			timerDeadline: reconcile.Never}
		k.consumerGroups[group] = g
	}
	return g
}

// discardConsumerGroup drops the state machine of a group without members.
func (k *catalog) discardConsumerGroup(group string) {
	if g := k.consumerGroups[group]; g != nil {
		g.stopTimer()
		delete(k.consumerGroups, group)
	}
}

// nonEmptyConsumerGroup returns a group if it has members of the consumer protocol, or nil.
func (k *catalog) nonEmptyConsumerGroup(group string) *consumerGroup {
	if g := k.consumerGroups[group]; g != nil && g.Len() > 0 {
		return g
	}
	return nil
}

// member returns a member of the consumer protocol, or nil.
func (k *catalog) member(group, id string) *reconcile.Member {
	if g := k.consumerGroups[group]; g != nil {
		return g.Member(id)
	}
	return nil
}

// updateConsumerGroup runs f on a group's state machine, queues the rows that f changes, and rearms the timer.
func (k *catalog) updateConsumerGroup(g *consumerGroup, f func(now time.Duration)) {
	g.lastUsed = time.Now()
	before, _ := g.Epochs()
	f(g.lastUsed.Sub(k.term.startedAt))
	epoch, _ := g.Epochs()
	var rows []coord.Row
	for _, change := range g.TakeChanges() {
		rows = append(rows, memberRow(k.term.catalogStore.clusterID, g.name, change))
	}
	if len(rows) > 0 || epoch != before {
		k.putRecord(g.name, groupRecord{consumerType, epoch, k.groupRecords[g.name].configs}, rows...)
	}
	k.armTimer(g)
	if epoch != before {
		k.term.log.Info("Kafka group rebalanced", logevent.KafkaGroupRebalanced.Attr(),
			"group", g.name, "generation", epoch, "members", g.Len(), "protocol", g.Assignor())
	}
}

func (k *catalog) armTimer(g *consumerGroup) {
	if at := g.NextTickAt(); at < g.timerDeadline {
		g.stopTimer()
		g.timerDeadline, g.timer = at, time.AfterFunc(at-time.Since(k.term.startedAt), func() { k.onTimer(g) })
	}
}

func (k *catalog) onTimer(g *consumerGroup) {
	k.term.mu.Lock()
	defer k.term.mu.Unlock()
	if !k.usable() {
		return
	}
	g.timerDeadline = reconcile.Never
	k.updateConsumerGroup(g, func(now time.Duration) {
		for _, id := range g.Tick(now) {
			k.term.log.Info("Kafka group member timed out", logevent.KafkaMemberExpired.Attr(),
				"group", g.name, "member", id)
		}
	})
}

// removeIdleGroups discards idle state machines, and deletes the consumer groups that have neither members nor offsets.
func (k *catalog) removeIdleGroups(o *offsetStore) {
	for name, batch := range k.lastWriteByGroup {
		if batch.committed() {
			delete(k.lastWriteByGroup, name)
		}
	}
	for name, g := range k.consumerGroups {
		if g.Len() == 0 && time.Since(g.lastUsed) > emptyGroupLinger {
			k.discardConsumerGroup(name)
		}
	}
	for name, record := range k.groupRecords {
		if record.kind == consumerType && k.consumerGroups[name] == nil && o.byGroup[name] == nil {
			k.resetGroupType(name)
		}
	}
}

// withCatalog runs f while holding t.mu, and returns 0 once the group's rows have committed. If it returns any other
// code, the caller must ignore f's results, and f's changes may or may not take effect.
func (t *leaderTerm) withCatalog(group string, f func(k *catalog)) int16 {
	t.loadCatalog()
	t.mu.Lock()
	if !t.catalog.usable() || t.catalog.isCorrupt(group) {
		t.mu.Unlock()
		return t.unavailableCode()
	}
	f(t.catalog)
	written := t.catalog.lastWriteByGroup[group]
	t.mu.Unlock()
	return t.awaitBatchCommitted(written)
}

func (t *leaderTerm) awaitBatchCommitted(b *rowBatch) int16 {
	if !b.wait(t.ctx) {
		return t.unavailableCode()
	}
	return 0
}
