package split

import (
	"fmt"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/delivery"
	"github.com/mortarmq/mortarmq/engine/delivery/compact"
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/delivery/timerstore"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/shard/dedupsnap"
	"github.com/mortarmq/mortarmq/wal/image"
)

// Shard is the shard with number Index of a broker that has Count.
type Shard struct{ Index, Count int }

// Check returns the first thing in state that belongs on another shard, or that the shard lacks. It skips snapshots
// without data. state.Metadata is the broker's, whichever shard this is.
//
// If current is set, the snapshots are as new as the partitions, so the records that their rows name must exist.
func (s Shard) Check(state *image.State, current bool) error {
	for _, p := range state.Partitions {
		if err := s.checkOwns("segments", p.ID.Topic, p.ID.Partition); err != nil {
			return err
		}
	}
	book := ledger.NewBook(nil, nil)
	if state.Cursors.Data != nil {
		if err := book.Load(state.Cursors.Data); err != nil {
			return err
		}
	}
	if err := s.checkSnapshots(book, state.Producers, tableRules()); err != nil || state.Metadata.Data == nil {
		return err
	}
	meta, err := metadata.DecodeSnapshot(state.Metadata.Data)
	if err != nil {
		return err
	}
	if err := checkHiddenTopics(meta, s.Count); err != nil || !current {
		return err
	}
	return checkParcels(meta, book, state.Partitions)
}

func (s Shard) checkOwns(what string, topic, partition uint16) error {
	if owner := port.ShardOf(topic, partition, s.Count); owner != s.Index {
		return fmt.Errorf("it has %s of topic %d partition %d, which belongs to shard %d", what, topic, partition, owner)
	}
	return nil
}

// checkSnapshots checks that every cursor, row and window belongs on the shard. producers may be nil.
func (s Shard) checkSnapshots(book *ledger.Book, producers []byte, rules []ledger.SplitRule) error {
	for _, c := range book.Cursors() {
		if err := s.checkOwns("a cursor", c.Key().Topic, c.Key().Partition); err != nil {
			return err
		}
	}
	for _, rule := range rules {
		if err := s.checkTable(book, rule); err != nil {
			return err
		}
	}
	if producers == nil {
		return nil
	}
	return dedupsnap.Decode(producers, func(w *dedupsnap.Window) error {
		return s.checkOwns("a producer", w.Topic, w.Partition)
	})
}

func (s Shard) checkTable(book *ledger.Book, rule ledger.SplitRule) error {
	if rule.Kind == ledger.RewrittenByOwner {
		return nil
	}
	for key := range book.Rows(rule.Table) {
		switch owner, ok := shardOfRow(rule, key, s.Count); {
		case !ok:
			return fmt.Errorf("row %x of table %d names no partition", key, rule.Table)
		case owner != s.Index:
			return fmt.Errorf("it has row %x of table %d, which belongs to shard %d", key, rule.Table, owner)
		}
	}
	return nil
}

// shardOfRow returns which of count shards holds a row. ok is false if the key is malformed.
func shardOfRow(rule ledger.SplitRule, key string, count int) (shard int, ok bool) {
	if rule.Kind == ledger.StaysOnShardZero {
		return 0, true
	}
	topic, partition, ok := rule.PartitionOf(key)
	return port.ShardOf(topic, partition, count), ok
}

func hiddenTopics(meta *metadata.State) (list []*metadata.Topic) {
	for _, t := range meta.Topics() {
		if delivery.IsHiddenTopic(t.Name) {
			list = append(list, t)
		}
	}
	return list
}

// liveTopic returns a topic, or nil if that incarnation of its id was deleted.
func liveTopic(meta *metadata.State, id uint16, incarnation uint64) *metadata.Topic {
	if meta.Incarnations().Of(id) != incarnation {
		return nil
	}
	return meta.Topic(id)
}

func checkHiddenTopics(meta *metadata.State, shards int) error {
	for _, t := range hiddenTopics(meta) {
		if int(t.Partitions) != shards {
			return fmt.Errorf("topic %q has %d partitions, but needs one on each of %d shards",
				t.Name, t.Partitions, shards)
		}
	}
	return nil
}

// checkParcels checks that a shard's partitions hold the record of each parcel in its ledger.
func checkParcels(meta *metadata.State, book *ledger.Book, partitions []image.Partition) error {
	for _, t := range hiddenTopics(meta) {
		var stored image.Partition
		for _, p := range partitions {
			if p.ID.Topic == t.ID {
				stored = p
			}
		}
		rows := compact.ParcelRows(book)
		if t.Name == port.TimerTopic {
			rows = timerstore.ParcelRows(book.Table(timerstore.ParcelTable))
		}
		for row := range rows {
			missing := row.RecordSeq < stored.First || row.RecordSeq >= stored.Newest.Next
			if missing && liveTopic(meta, row.Topic, row.Incarnation) != nil {
				return fmt.Errorf("it lacks record %d of topic %q, which holds messages of topic %d partition %d",
					row.RecordSeq, t.Name, row.Topic, row.Partition)
			}
		}
	}
	return nil
}
