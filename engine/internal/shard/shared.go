package shard

import (
	"slices"
	"sync"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/wal"
)

// sharedDamage keeps the quarantined partitions of hidden topics working while no other node can repair them, because
// every topic of the shard depends on them. Except for suspectBefore it belongs to the store's goroutine.
type sharedDamage struct {
	// quarantined has the partitions that are not known to be of ordinary topics.
	quarantined []wal.StreamID
	bounds      sync.Map // the results of wal.Store.Contain, by topic id
}

func (d *sharedDamage) note(reports ...wal.QuarantineReport) {
	for i := range reports {
		if id := reports[i].Stream; id.Kind == wal.Messages && !slices.Contains(d.quarantined, id) {
			d.quarantined = append(d.quarantined, id)
		}
	}
}

// step contains the damage, and reports the quarantines that have ended.
func (d *sharedDamage) step(store *wal.Store, s *Shard) {
	if len(d.quarantined) == 0 || s.repl != nil && !s.repl.keepsLeading.Load() {
		return
	}
	d.quarantined = slices.DeleteFunc(d.quarantined, func(id wal.StreamID) bool {
		t, known := s.coord.Registry().Topic(id.Topic)
		if !known || t.Name != port.CompactedTopic && t.Name != port.TimerTopic {
			return known
		}
		before, quarantined := store.Contain(id)
		if before != d.suspectBefore(id.Topic) {
			d.bounds.Store(id.Topic, before)
		}
		if !quarantined {
			s.do(func() { s.partitionOf(id.Topic, id.Partition).refusal = "" })
			s.cfg.Dropped(s.id, func(topic uint16) bool { return topic == id.Topic })
		}
		return !quarantined
	})
}

func (d *sharedDamage) suspectBefore(topic uint16) wal.Sequence {
	stored, _ := d.bounds.Load(topic)
	before, _ := stored.(wal.Sequence)
	return before
}

// SuspectBefore implements port.Disks.
func (j *journals) SuspectBefore(journal int, topic uint16) wal.Sequence {
	return j.set[journal].store.shared.suspectBefore(topic)
}
