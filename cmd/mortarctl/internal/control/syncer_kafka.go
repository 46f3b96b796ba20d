package control

import (
	"context"

	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/internal/netdial"
	"github.com/mortarmq/mortarmq/protocol"
)

// kafkaView is what a syncer found of its group's part in the Kafka cluster.
type kafkaView struct {
	status kafkahome.Status
	// refusal is why the group gives no status, or does not take the members. A group without a Kafka listener has one.
	refusal string
}

// read asks for the group's status.
func (k *kafkaView) read(ctx context.Context, b Broker) (err error) {
	ctx, cancel := netdial.WithTimeout(ctx, requestTimeout)
	defer cancel()
	k.status, err = b.KafkaStatus(ctx, kafkahome.StatusRequest{})
	return k.note(err)
}

// note keeps a refusal, and returns any other error.
func (k *kafkaView) note(err error) error {
	if Refused(err) {
		k.refusal = err.Error()
		return nil
	}
	return err
}

// configure gives the registry's members to a group that is one of them, or takes itself for one. It comes after the
// routes, so that a new secondary never stands in for the home with old ones.
func (k *kafkaView) configure(ctx context.Context, b Broker, r *Registry, g *Group) error {
	held, m := &k.status.Cluster, r.Kafka.Member(g.Name)
	joins := m != nil && m.ClusterID == kafkahome.ID(g.ClusterID)
	leaves := m == nil && k.status.Self != "" && held.ID == r.Kafka.ID
	newer := held.ID == r.Kafka.ID && held.Version > r.Kafka.Version // the planner adopts those
	if k.refusal != "" || (!joins && !leaves) || newer || held.Equal(&r.Kafka) {
		return nil
	}
	ctx, cancel := netdial.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if err := b.ConfigureKafka(ctx, r.Kafka); err != nil {
		return k.note(err)
	}
	return k.read(ctx, b)
}

// awaitsRoutes reports whether the group is a restored home that has yet to be offered a topic that its backup lacks.
// Once it had the members, it would call that topic unknown, or create a plain one of that name.
func (k *kafkaView) awaitsRoutes(
	r *Registry, g *Group, held map[string]protocol.TopicRoute, offers map[uint64]offer,
) bool {
	home := k.status.Cluster.Home()
	if home == nil || home.Group != g.Name || home.ClusterID == kafkahome.ID(g.ClusterID) {
		return false
	}
	for name, t := range r.Topics {
		if _, has := held[name]; has || !r.kafkaClientsSee(&t) {
			continue
		}
		if _, offered := offers[t.Route.ID]; !offered {
			return true
		}
	}
	return false
}

// holdsBack reports whether the group is the home, and must not have a topic's new partitions yet. A secondary stands
// in for a silent home, and would then tell Kafka clients of fewer partitions than they know.
func (k *kafkaView) holdsBack(r *Registry, t *Topic, held *protocol.TopicRoute, group string) bool {
	route := &t.Route.TopicRoute
	// After etcd was emptied, only the group itself may know that it is the home.
	served := r.Kafka.Serves(route) || (k.status.Self == group && k.status.Cluster.Serves(route))
	return served && route.Shares[0].Group == group && held.ID == route.ID && held.State == protocol.RouteActive &&
		route.Partitions() > max(held.Partitions(), t.SecondariesHave)
}

// extendGroups prepares the Kafka groups if the group is the home, and next has more partitions than the route that it
// holds. Kafka clients learn of those partitions only when the home has next.
func (k *kafkaView) extendGroups(ctx context.Context, b Broker, next *Route, held *protocol.TopicRoute) error {
	isHome := k.status.Cluster.Serves(&next.TopicRoute) && k.status.Self == next.Shares[0].Group
	if !isHome || held.ID != next.ID || next.Partitions() <= held.Partitions() {
		return nil
	}
	ctx, cancel := netdial.WithTimeout(ctx, requestTimeout)
	defer cancel()
	e := kafkahome.Extension{Topic: next.Topic, Route: next.ID, Partitions: uint16(next.Partitions())}
	if err := b.ExtendKafkaGroups(ctx, e); !Refused(err) {
		return err
	}
	return nil // a restored home coordinates no groups yet, and needs its routes before it can
}
