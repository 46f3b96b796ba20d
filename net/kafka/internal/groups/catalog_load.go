package groups

import (
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/net/kafka/internal/reconcile"
)

// loadCatalog reads the catalog from its table, unless a usable catalog is already loaded. Loading can fail, so the
// caller must check catalog.usable under mu afterwards.
func (t *leaderTerm) loadCatalog() {
	t.catalogLoadMu.Lock()
	defer t.catalogLoadMu.Unlock()
	if t.catalog.usable() || t.ctx.Err() != nil {
		return
	}
	rows, err := readAfterBarrier(t.ctx, t.catalogStore.table)
	if err != nil {
		t.log.Debug("cannot load the types and members of Kafka groups", "err", err)
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.catalog.stopTimers()
	t.catalog = newCatalog(t, rows)
}

// newCatalog builds a catalog from a table's rows, and marks the groups that cannot be decoded. The caller holds t.mu.
func newCatalog(t *leaderTerm, rows []coord.Row) *catalog {
	k := &catalog{
		term: t, writeQueue: rowQueue{ctx: t.ctx, table: t.catalogStore.table}, groupRecords: decodeGroupRecords(rows),
		consumerGroups: map[string]*consumerGroup{}, lastWriteByGroup: map[string]*rowBatch{},
		corruptRowDeletions: map[string][]coord.Row{},
		budget:              reconcile.MemoryBudget{Limit: maxCatalogBytes},
	}
	byGroup := map[string][]coord.Row{}
	for _, row := range rows {
		group := groupOfRow(row.Key)
		byGroup[group] = append(byGroup[group], row)
	}
	for group, rows := range byGroup {
		used := k.budget.Used
		if err := k.loadGroup(group, rows); err != nil {
			t.log.Error("a stored Kafka group is corrupt; stop its consumers, note its offsets and delete it",
				logevent.KafkaGroupsCorrupt.Attr(), "group", group, "err", err)
			k.budget.Used = used
			k.markCorrupt(group, rows)
		}
	}
	for _, g := range k.consumerGroups {
		k.armTimer(g)
	}
	return k
}

// loadGroup loads a group's members from its rows. It deletes the members that were stored under another cluster id, as
// they are in a restored backup.
func (k *catalog) loadGroup(group string, rows []coord.Row) error {
	record, ok := k.groupRecords[group]
	if !ok {
		return fmt.Errorf("the row with key %q is missing or malformed", groupKey(group))
	}
	k.budget.Used += record.size(group)
	var foreign []coord.Row
	for _, row := range rows {
		_, id := splitCatalogKey(row.Key)
		if id == "" {
			continue
		}
		switch cluster, m, ok := decodeMember(id, row.Value); {
		case !ok || record.kind != consumerType:
			return malformedRowError(row)
		case cluster != k.term.catalogStore.clusterID:
			foreign = append(foreign, coord.Row{Key: row.Key})
		case !k.ensureConsumerGroup(group).LoadMember(time.Since(k.term.startedAt), record.sessionTimeout(), m):
			return fmt.Errorf("member %q holds a partition of another member", id)
		}
	}
	if len(foreign) > 0 {
		k.writeQueue.add(foreign...)
	}
	return nil
}

func (k *catalog) markCorrupt(group string, rows []coord.Row) {
	delete(k.groupRecords, group)
	delete(k.consumerGroups, group)
	for _, row := range rows {
		k.corruptRowDeletions[group] = append(k.corruptRowDeletions[group], coord.Row{Key: row.Key})
	}
}

func (k *catalog) isCorrupt(group string) bool { return k.corruptRowDeletions[group] != nil }

// deleteCorrupt deletes a group's rows if they are corrupt.
func (k *catalog) deleteCorrupt(group string) {
	if k.isCorrupt(group) {
		k.lastWriteByGroup[group] = k.writeQueue.add(k.corruptRowDeletions[group]...)
		delete(k.corruptRowDeletions, group)
	}
}
