package kafka

import (
	"sync/atomic"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

// role is a replica group's part in a Kafka cluster of several. The zero value has none.
type role struct {
	member bool
	slot   int32
}

func (r role) isSecondary() bool { return r.slot != 0 }

func (r role) brokerID(node int32) int32 { return (&kafkahome.Member{Slot: r.slot}).BrokerID(node) }

// roleCache remembers the role for the times when the node's data cannot tell: while it is reopened or refilled. A
// secondary that forgot its role would give clients the broker ids of the home. Any goroutine may call its methods.
type roleCache struct{ latest atomic.Pointer[role] }

// observe takes the role from a view that has it.
func (c *roleCache) observe(v *engine.View) {
	var now role
	if own := api.Membership(v).Own(); own != nil {
		now = role{member: true, slot: own.Slot}
	} else if v.Registry == nil || v.Refilling {
		return
	}
	if was := c.latest.Load(); was == nil || *was != now {
		c.latest.Store(new(now))
	}
}

// of returns the role. It may be unknown on a node that has had no complete data since it started.
func (c *roleCache) of(v *engine.View) (r role, known bool) {
	c.observe(v)
	if latest := c.latest.Load(); latest != nil {
		return *latest, true
	}
	// The feature level of a node that is being refilled may be that of an empty directory.
	return role{}, !v.Refilling && feature.Level(v.FeatureLevel) < feature.KafkaHome.Level
}

// watch returns a function that takes a view of b and observes it.
func (c *roleCache) watch(b Broker) func() engine.View {
	return func() engine.View {
		v := b.View()
		c.observe(&v)
		return v
	}
}
