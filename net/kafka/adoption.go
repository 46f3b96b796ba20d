package kafka

import (
	"fmt"

	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/internal/kafkatxn"
	"github.com/mortarmq/mortarmq/protocol"
)

// adoptTopic makes a plain topic a spread topic, and returns its route. The request and the result are encoded routes.
func (r *linkRequest) adoptTopic(encoded []byte) ([]byte, error) {
	route, adopted, err := r.validateAdoption(encoded)
	if err != nil {
		return nil, err
	}
	if !adopted {
		if err := r.view.Engine.AdoptTopic(r.ctx, route); err != nil {
			return nil, err
		}
		r.session.Changed(access.Change{Op: "topic.adopt", Topic: route.Topic})
	}
	return route.Append(nil), nil
}

// checkAdoption runs the checks of adoptTopic without changing anything. It returns the transactional ids, groups and
// native connections that use the topic.
func (r *linkRequest) checkAdoption(encoded []byte) (kafkahome.TopicUsers, error) {
	route, adopted, err := r.validateAdoption(encoded)
	if err != nil || adopted {
		return kafkahome.TopicUsers{}, err
	}
	if err := r.view.Engine.CheckAdoption(r.ctx, route); err != nil {
		return kafkahome.TopicUsers{}, err
	}
	return r.plainTopicUsers(route.Topic)
}

// validateAdoption decodes the route, and checks that the topic may become a spread topic, apart from what the engine
// checks itself. If an earlier attempt has already adopted the topic, it returns that attempt's route and adopted is
// true.
func (r *linkRequest) validateAdoption(encoded []byte) (route protocol.TopicRoute, adopted bool, err error) {
	if err := route.Decode(encoded); err != nil {
		return route, false, fmt.Errorf("%s: %w", err.Error(), protocol.CodeInvalidRoute)
	}
	if err := r.requireHome(); err != nil {
		return route, false, err
	}
	if held := r.view.Registry.Route(route.Topic); held != nil {
		return held.TopicRoute, true, nil
	}
	// A transaction may still begin after this check. It then fails and aborts, like any transaction that writes to a
	// spread topic.
	if id := r.openTransactionID(route.Topic); id != "" {
		return route, false, routeConflictError("topic %.64q cannot be adopted: transaction %.64q is writing to it, "+
			"and transactions cannot write spread topics", route.Topic, id)
	}
	return route, false, nil
}

// openTransactionID returns the id of a transaction that writes to a topic, or "".
func (r *linkRequest) openTransactionID(topic string) (id string) {
	t, ok := r.view.Registry.ByName(topic)
	if !ok {
		return ""
	}
	_ = r.view.Engine.KafkaTransactions(func(m *kafkatxn.Machine) { // without a coordinator, none is open
		for p, writers := range m.Writers() {
			if p.Topic == t.ID && p.Incarnation == t.Incarnation {
				id = writers[0].ID
			}
		}
	})
	return id
}

// plainTopicUsers returns the transactional ids, groups and native connections that use a plain topic. It finds the
// topic's producers in the deduplication state, because the transaction coordinator forgets a transaction's partitions
// when the transaction ends.
func (r *linkRequest) plainTopicUsers(topic string) (users kafkahome.TopicUsers, err error) {
	t, ok := r.view.Registry.ByName(topic)
	if !ok {
		return users, routeConflictError("topic %.64q was created meanwhile; repeat the command", topic)
	}
	producers, err := r.view.Engine.KafkaProducers(r.ctx, t.ID)
	if err != nil {
		return users, err
	}
	err = r.view.Engine.KafkaTransactions(func(m *kafkatxn.Machine) {
		users.TransactionalIDs = kafkahome.NamesOf(m.IDsOf(producers))
	})
	if err != nil {
		return users, fmt.Errorf("the Kafka transactions are unavailable now: %s: %w",
			err.Error(), protocol.CodeBackpressure)
	}
	groups, ok := r.s.groupCoordinator.GroupsReading(topic)
	if !ok {
		return users, errGroupsUnavailable
	}
	users.Groups = kafkahome.NamesOf(groups)
	if r.s.opts.PlainTopicUsers != nil {
		users.Connections = kafkahome.NamesOf(r.s.opts.PlainTopicUsers(t.ID, t.Name))
	}
	return users, nil
}

// prepareGroupsForGrowth commits offset 0 in a growing topic's new partitions, for each Kafka group that reads the
// topic.
func (r *linkRequest) prepareGroupsForGrowth(e kafkahome.Extension) (kafkahome.Rewound, error) {
	t, ok := r.view.Registry.ByName(e.Topic)
	if !ok || t.Route == nil || t.Route.ID != e.Route {
		return kafkahome.Rewound{}, routeConflictError("the home has no spread topic %.64q with route id %d",
			e.Topic, e.Route)
	}
	added, ok := r.s.groupCoordinator.PrepareTopicGrowth(t, int(e.Partitions))
	if !ok {
		return kafkahome.Rewound{}, errGroupsUnavailable
	}
	if added > 0 {
		r.session.Changed(access.Change{Op: "kafka.rewind", Topic: t.Name, Detail: fmt.Sprintf("offsets=%d", added)})
	}
	return kafkahome.Rewound{Offsets: added}, nil
}
