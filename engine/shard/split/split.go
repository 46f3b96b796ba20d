// Package split divides the snapshots of a backup's shards among more shards. It does no I/O.
//
// The new count is a multiple of the old one, so new shard j takes only from its parent, j modulo the old count.
// Nothing is merged, so no table overflows and no sequence changes. See docs/internals/backup.md#splitting-shards.
package split

import (
	"fmt"
	"maps"
	"slices"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/delivery"
	"github.com/mortarmq/mortarmq/engine/delivery/compact"
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/delivery/timerstore"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/shard/dedupsnap"
	"github.com/mortarmq/mortarmq/engine/shard/trim"
	"github.com/mortarmq/mortarmq/engine/txn"
	"github.com/mortarmq/mortarmq/engine/txn/txnrange"
	"github.com/mortarmq/mortarmq/wal/image"
)

// tableRules returns one rule for each ledger table.
func tableRules() []ledger.SplitRule {
	return slices.Concat(
		ledger.SplitRules(), txn.SplitRules(), txnrange.SplitRules(), timerstore.SplitRules(), compact.SplitRules(),
		trim.SplitRules(), coord.SplitRules(),
	)
}

// States returns the snapshots of count shards, which must be a multiple of len(parents). It does not change parents,
// and leaves the partitions' segments to the caller; see Partitions.
func States(parents []image.State, count int) ([]image.State, error) {
	return statesByRules(parents, count, tableRules())
}

// Partitions returns the partitions that get the records of the given one. A hidden topic has a partition on every
// shard, which starts as a clone of its parent's. The broker later collects the parcels that no row refers to.
func Partitions(topic string, partition uint16, oldCount, newCount int) []uint16 {
	list := []uint16{partition}
	if delivery.IsHiddenTopic(topic) {
		for clone := int(partition) + oldCount; clone < newCount; clone += oldCount {
			list = append(list, uint16(clone))
		}
	}
	return list
}

// splitter is one split.
type splitter struct {
	oldCount, newCount int
	rules              []ledger.SplitRule
	meta               *metadata.State
	// ledgers and windows are the snapshots of the new shards so far.
	ledgers []ledger.SnapshotBuilder
	windows [][]byte
}

func statesByRules(parents []image.State, count int, rules []ledger.SplitRule) ([]image.State, error) {
	if count < len(parents) || count%len(parents) != 0 {
		return nil, fmt.Errorf("%d is not a multiple of %d shards", count, len(parents))
	}
	meta, err := metadata.DecodeSnapshot(parents[0].Metadata.Data)
	if err != nil {
		return nil, err
	}
	if err := checkHiddenTopics(meta, len(parents)); err != nil {
		return nil, err
	}
	s := &splitter{oldCount: len(parents), newCount: count, rules: rules, meta: meta}
	for range count {
		s.ledgers = append(s.ledgers, ledger.NewSnapshotBuilder())
		s.windows = append(s.windows, dedupsnap.Append(nil))
	}
	children := make([]image.State, count)
	for i := range parents {
		if err := s.divideShard(i, &parents[i], children); err != nil {
			return nil, fmt.Errorf("shard %d: %w", i, err)
		}
	}
	for _, t := range hiddenTopics(meta) {
		meta.ClonePartitions(t, uint16(count))
	}
	children[0].Metadata = parents[0].Metadata
	children[0].Metadata.Data = meta.AppendSnapshot(nil)
	return children, nil
}

func (s *splitter) shardOf(topic, partition uint16) int {
	return port.ShardOf(topic, partition, s.newCount)
}

// divideShard sets the elements of children that come from one parent.
func (s *splitter) divideShard(parent int, state *image.State, children []image.State) error {
	book := ledger.NewBook(nil, nil)
	if err := book.Load(state.Cursors.Data); err != nil {
		return err
	}
	// Whatever is on the wrong shard already would go to the child of another parent.
	if err := (Shard{parent, s.oldCount}).checkSnapshots(book, state.Producers, s.rules); err != nil {
		return err
	}
	if err := s.divideLedger(parent, book); err != nil {
		return err
	}
	topicIDs, err := s.divideWindows(state.Producers)
	if err != nil {
		return err
	}
	for child := parent; child < s.newCount; child += s.oldCount {
		c := &children[child]
		*c = *state // the ledger's position is inherited too, because it keeps the ids of transactions unique
		c.Metadata = image.Snapshot{}
		c.Cursors.Data = s.ledgers[child].Snapshot()
		c.Producers = topicIDs.Wrap(s.windows[child])
		s.ledgers[child] = ledger.SnapshotBuilder{} // only one parent's tables are in memory at a time
	}
	return nil
}

// divideWindows divides the producers' windows, and returns the incarnations of topics, which all children inherit.
func (s *splitter) divideWindows(snapshot []byte) (dedupsnap.TopicIDs, error) {
	err := dedupsnap.Decode(snapshot, func(w *dedupsnap.Window) error {
		child := s.shardOf(w.Topic, w.Partition)
		s.windows[child] = dedupsnap.AppendWindow(s.windows[child], w)
		return nil
	})
	if err != nil {
		return dedupsnap.TopicIDs{}, err
	}
	return dedupsnap.DecodeTopicIDs(snapshot)
}

func (s *splitter) divideLedger(parent int, book *ledger.Book) error {
	for _, c := range book.Cursors() {
		s.ledgers[s.shardOf(c.Key().Topic, c.Key().Partition)].AddCursor(c)
	}
	for _, rule := range s.rules {
		if rule.Kind != ledger.RewrittenByOwner {
			s.routeTable(book, rule)
		} else if err := s.rewriteTable(parent, book, rule); err != nil {
			return fmt.Errorf("table %d: %w", rule.Table, err)
		}
	}
	return nil
}

// routeTable gives each row to one child. The rows keep their order, because a full table drops the oldest.
func (s *splitter) routeTable(book *ledger.Book, rule ledger.SplitRule) {
	route := func(key string, value []byte) {
		child, _ := shardOfRow(rule, key, s.newCount) // checked by divideShard
		s.ledgers[child].AddRow(rule.Table, key, value)
	}
	clones := map[string][]byte{}
	for key, value := range book.Rows(rule.Table) {
		keys := s.clonedKeys(rule.Table, key)
		if keys == nil {
			route(key, value)
		}
		for _, clone := range keys {
			clones[clone] = value
		}
	}
	// Sorting makes two splits in a row give the same bytes as one.
	for _, key := range slices.Sorted(maps.Keys(clones)) {
		route(key, clones[key])
	}
}

// clonedKeys returns the keys that a row about the trim of a hidden topic has after the split, and nil for other rows.
func (s *splitter) clonedKeys(table ledger.TableID, key string) (keys []string) {
	if table != trim.PlanTable && table != trim.ReceiptTable {
		return nil
	}
	k := trim.ParseKey(key)
	t := liveTopic(s.meta, k.Topic, k.Incarnation)
	if t == nil || !delivery.IsHiddenTopic(t.Name) {
		return nil
	}
	for _, partition := range Partitions(t.Name, k.Partition, s.oldCount, s.newCount) {
		k.Partition = partition
		keys = append(keys, string(k.Bytes()))
	}
	return keys
}

func (s *splitter) rewriteTable(parent int, book *ledger.Book, rule ledger.SplitRule) error {
	for child := parent; child < s.newCount; child += s.oldCount {
		rows, err := rule.Rewrite(book.Table(rule.Table), child, s.shardOf)
		if err != nil {
			return err
		}
		for _, key := range slices.Sorted(maps.Keys(rows)) {
			s.ledgers[child].AddRow(rule.Table, key, rows[key])
		}
	}
	return nil
}
