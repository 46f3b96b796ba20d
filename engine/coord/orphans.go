package coord

import (
	"fmt"
	"maps"
	"slices"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/internal/logevent"
)

// orphanTopics tracks orphans: topics that have messages on disk although the metadata has no record of their creation.
// It is used only on a node without peers. Each orphan is created again with its id and a new name. If its id were
// merely skipped, the topic would count as deleted and its files would be removed.
type orphanTopics struct {
	catalog *catalog
	// partitionCounts has the partition count of each orphan, by id, unless its creation is in flight or committed.
	partitionCounts map[uint16]uint16
	// awaitingIDReuse has the partition counts of the orphans whose id was released for reuse. They must wait, because
	// no topic may be created with such an id until every journal has committed the id's new incarnation.
	awaitingIDReuse map[uint16]uint16
}

// findOrphans lists the orphaned topics when the node becomes leader.
func findOrphans(c *catalog) orphanTopics {
	if !c.opts.hasNoPeers() {
		return orphanTopics{}
	}
	fresh := func(topic, _ uint16) bool { return c.opts.Alone && topic > c.meta.LastTopic() }
	released := func(topic, partition uint16) bool {
		return c.meta.TopicDeleted(topic) && !c.meta.IncarnationDeleted(topic, c.topicIDs.incarnation(topic)) &&
			c.topicIDs.journalHasSameIncarnation(topic, partition)
	}
	return orphanTopics{
		c,
		c.loopPauser.ensurePaused().KeepOrphanPartitions(fresh),
		c.loopPauser.ensurePaused().KeepOrphanPartitions(released),
	}
}

// recreateWithReusedIDs proposes the creation of the orphans in awaitingIDReuse. Call it once their ids have become
// usable.
func (o orphanTopics) recreateWithReusedIDs() {
	maps.Copy(o.partitionCounts, o.awaitingIDReuse)
	clear(o.awaitingIDReuse)
	_ = o.proposeRecreation() // after a failure, the next creation of a topic tries again
}

// proposeRecreation proposes the creation of the orphans. It must succeed before any other topic is proposed.
func (o orphanTopics) proposeRecreation() error {
	for _, id := range slices.Sorted(maps.Keys(o.partitionCounts)) {
		c := o.catalog
		m := &metadata.TopicCreated{Topic: id, Partitions: o.partitionCounts[id], Name: fmt.Sprint("recovered-", id)}
		for n := 2; c.meta.TopicByName(m.Name) != nil || c.changes.byName.inFlight(m.Name); n++ {
			m.Name = fmt.Sprintf("recovered-%d-%d", id, n)
		}
		err := c.proposeChange(&declareRequest{topicName: m.Name}, m, func(err error) {
			delete(c.topicIDs.reservedIDs, id)
			if err != nil {
				o.partitionCounts[id] = m.Partitions
				return
			}
			c.opts.Logger.Warn("found messages of a topic that the metadata never received; it has a new name",
				logevent.TopicRecovered.Attr(), "topic", m.Name, "partitions", m.Partitions)
		})
		if err != nil {
			return err
		}
		delete(o.partitionCounts, id)
		c.topicIDs.lastOrphanID, c.topicIDs.reservedIDs[id] = max(c.topicIDs.lastOrphanID, id), true
	}
	return nil
}
