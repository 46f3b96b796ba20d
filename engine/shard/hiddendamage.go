package shard

import (
	"slices"
	"sync"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/wal"
)

// hiddenTopicDamage keeps a quarantined partition of a hidden topic writable when no other node can repair it. The
// hidden topics hold the compacted and delayed messages of all other topics, so every topic of the shard depends on
// them. Except for damagedBeforeSequence, its methods belong to the store's goroutine.
type hiddenTopicDamage struct {
	// quarantinedPartitions lists the quarantined partitions that belong to a hidden topic, or whose topic is not known
	// yet.
	quarantinedPartitions []wal.StreamID
	damageBoundsByTopic   sync.Map // topic id to the sequence before which records may be damaged
}

func (d *hiddenTopicDamage) addReports(reports ...wal.QuarantineReport) {
	for i := range reports {
		if id := reports[i].Stream; id.Kind == wal.Messages && !slices.Contains(d.quarantinedPartitions, id) {
			d.quarantinedPartitions = append(d.quarantinedPartitions, id)
		}
	}
}

// containDamage calls wal.Store.Contain for each quarantined partition of a hidden topic, so that new records go to new
// files. It lets a partition accept publishes again once its quarantine has ended. In a cluster it acts only once this
// node has decided to keep leading despite the damage.
func (d *hiddenTopicDamage) containDamage(store *wal.Store, s *Shard) {
	if len(d.quarantinedPartitions) == 0 || (s.repl != nil && !s.repl.leadsDespiteDamage.Load()) {
		return
	}
	d.quarantinedPartitions = slices.DeleteFunc(d.quarantinedPartitions, func(id wal.StreamID) bool {
		t, known := s.coord.Registry().Topic(id.Topic)
		if !known || (t.Name != port.CompactedTopic && t.Name != port.TimerTopic) {
			return known
		}
		before, quarantined := store.Contain(id)
		if before != d.damagedBeforeSequence(id.Topic) {
			d.damageBoundsByTopic.Store(id.Topic, before)
		}
		if !quarantined {
			s.post(func() { s.partitions.ensure(id.Topic, id.Partition).quarantineErrorText = "" })
			s.cfg.OnTopicsDropped(s.id, func(topic uint16) bool { return topic == id.Topic })
		}
		return !quarantined
	})
}

func (d *hiddenTopicDamage) damagedBeforeSequence(topic uint16) wal.Sequence {
	stored, _ := d.damageBoundsByTopic.Load(topic)
	before, _ := stored.(wal.Sequence)
	return before
}

// DamagedBeforeSequence implements port.Disks.
func (j *journalPort) DamagedBeforeSequence(journal int, topic uint16) wal.Sequence {
	return j.shards[journal].storeLoop.hiddenTopicDamage.damagedBeforeSequence(topic)
}
