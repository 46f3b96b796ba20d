package coord

import (
	"fmt"
	"maps"
	"slices"

	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/internal/logevent"
)

// orphans are the topics that have messages on a node that continues alone, but whose creation its metadata never
// received. Each is created under a new name. Merely skipping its id would make it count as deleted, and remove its
// files.
type orphans struct {
	catalog *catalog
	// partitions has the count of each one, by id, unless its creation is in flight or committed.
	partitions map[uint16]uint16
}

// findOrphans runs when the node begins to lead.
func findOrphans(c *catalog) orphans {
	if !c.opts.Alone || c.status.quarantined != "" {
		return orphans{}
	}
	return orphans{c, c.loops.paused().KeepTopicsAfter(c.meta.LastTopic())}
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
			if err != nil {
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
		c.ids.lastOrphan = id
	}
	return nil
}
