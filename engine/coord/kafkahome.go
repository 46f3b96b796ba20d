package coord

import (
	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/protocol"
)

// kafkaHomeKey is the key in topicChanges that serializes the changes of the kafkahome.State. No topic has this name.
const kafkaHomeKey = "$kafka home"

// KafkaHomeEdit computes a replica group's new role in a Kafka cluster. It runs on the coordinator's goroutine, and
// must neither block nor modify what its argument refers to.
type KafkaHomeEdit = func(kafkahome.State) (kafkahome.State, error)

// ChangeKafkaHome applies edit to the replica group's kafkahome.State and commits the result. done runs once, on any
// goroutine, unless the coordinator stops first. If the metadata log reports an error, the change may still commit.
func (c *Coordinator) ChangeKafkaHome(edit KafkaHomeEdit, done func(error)) {
	c.mailbox.postFunc(func() { c.catalog.changeKafkaHome(edit, done) })
}

// AdoptTopic turns a plain topic of the home replica group into a spread topic with the route r. r must be valid, and
// have that topic as its only placement. done is called as for ChangeKafkaHome.
func (c *Coordinator) AdoptTopic(r protocol.TopicRoute, done func(error)) {
	c.mailbox.postFunc(func() { c.catalog.convertToSpreadTopic(r, false, done) })
}

// CheckAdoption runs the checks of AdoptTopic, and changes nothing.
func (c *Coordinator) CheckAdoption(r protocol.TopicRoute, done func(error)) {
	c.mailbox.postFunc(func() { c.catalog.convertToSpreadTopic(r, true, done) })
}

func (c *catalog) changeKafkaHome(edit KafkaHomeEdit, done func(error)) {
	if c.changes.byName.deferIfInFlight(kafkaHomeKey, func(error) { c.changeKafkaHome(edit, done) }) {
		return
	}
	if err := c.nodeStatus.checkLeader(); err != nil {
		done(err)
		return
	}
	m, err := c.meta.PlanKafkaHome(edit)
	if m == nil {
		done(err)
		return
	}
	err = c.metaLog.propose(m, func(err error) {
		done(err)
		c.changes.endAndResumeWaiters(kafkaHomeKey)
	})
	if err != nil {
		done(err)
		return
	}
	c.changes.byName.begin(kafkaHomeKey)
}

func (c *catalog) convertToSpreadTopic(r protocol.TopicRoute, dryRun bool, done func(error)) {
	d := &declareRequest{
		sessions: c.sessions, topicName: r.Topic, settings: new(metadata.TopicSettings),
		routeChange: &routeChange{requestedRoute: r, convertsPlainTopic: true, dryRun: dryRun},
		onBrokerRequestDone: func(_ uint16, err error) {
			if t := c.meta.TopicByName(r.Topic); err == nil && t != nil && !dryRun {
				c.membership.endRouteUnawareSubs(t)
			}
			done(err)
		},
	}
	err := c.nodeStatus.checkLeader()
	if err == nil {
		err = c.declare(d)
	}
	d.respondIfError(err)
}

// endRouteUnawareSubs runs after t has become a spread topic. It ends the subscriptions whose clients do not follow
// routes, because those clients would mistake the local partitions for the whole topic.
func (m *membership) endRouteUnawareSubs(t *metadata.Topic) {
	route := m.meta.Routes().Find(t.Name)
	m.endSubsFailingCheck(t, protocol.CodeSpreadTopic, func(s *subscription) error {
		return port.CheckPlacementAccess(route, s.client)
	})
}
