package coord

import (
	"fmt"
	"maps"
	"slices"

	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/internal/logevent"
)

// orphans are the topics that have messages on a node without peers, but whose creation its metadata lacks. Each is
// created under a new name. Merely skipping its id would make it count as deleted, and remove its files.
type orphans struct {
	catalog *catalog
	// partitions has the count of each one, by id, unless its creation is in flight or committed.
	partitions map[uint16]uint16
	// reused has those with a released id. No topic may get such an id until every journal has its incarnation.
	reused map[uint16]uint16
}

// findOrphans runs when the node begins to lead.
func findOrphans(c *catalog) orphans {
	if !c.opts.onlyCopy() {
		return orphans{}
	}
	fresh := func(topic, _ uint16) bool { return c.opts.Alone && topic > c.meta.LastTopic() }
	released := func(topic, partition uint16) bool {
		return c.meta.TopicDeleted(topic) && !c.meta.IncarnationDeleted(topic, c.ids.incarnation(topic)) &&
			c.ids.journalAgrees(topic, partition)
	}
	return orphans{c, c.loops.paused().KeepOrphans(fresh), c.loops.paused().KeepOrphans(released)}
}

// adoptReused runs when released ids have become usable.
func (o orphans) adoptReused() {
	maps.Copy(o.partitions, o.reused)
	clear(o.reused)
	_ = o.adopt() // the next creation of a topic repeats a failure
}

// adopt proposes their creation. It must succeed before any other topic is proposed.
func (o orphans) adopt() error {
	for _, id := range slices.Sorted(maps.Keys(o.partitions)) {
		c := o.catalog
		m := &metadata.TopicCreated{Topic: id, Partitions: o.partitions[id], Name: fmt.Sprint("recovered-", id)}
		for n := 2; c.meta.TopicByName(m.Name) != nil || c.changes.byName.busy(m.Name); n++ {
			m.Name = fmt.Sprintf("recovered-%d-%d", id, n)
		}
		err := c.propose(&declaration{name: m.Name}, m, func(err error) {
			if delete(c.ids.reserved, id); err != nil {
				o.partitions[id] = m.Partitions
				return
			}
			c.opts.Logger.Warn("found messages of a topic that the metadata never received; it has a new name",
				logevent.TopicRecovered.Attr(), "topic", m.Name, "partitions", m.Partitions)
		})
		if err != nil {
			return err
		}
		delete(o.partitions, id)
		c.ids.lastOrphan, c.ids.reserved[id] = max(c.ids.lastOrphan, id), true
	}
	return nil
}
