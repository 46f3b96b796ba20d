package kafka

import (
	"sync/atomic"

	"github.com/mortarmq/mortarmq/engine"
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
type roleCache struct {
	latest atomic.Pointer[observedRole]
	join   joinFile
}

// observedRole is a role, and the version of the members that it was taken from.
type observedRole struct {
	role
	from membersVersion
}

// observe takes the role from a view that has it.
func (c *roleCache) observe(v *engine.View) {
	var now observedRole
	if own := api.Membership(v).Own(); own != nil {
		now.role = role{member: true, slot: own.Slot}
	} else if v.Registry == nil || v.Refilling {
		return
	}
	if s := v.Registry.KafkaHome(); s != nil {
		now.from = versionOf(&s.Cluster)
	}
	if was := c.latest.Load(); was == nil || *was != now {
		c.latest.Store(new(now))
	}
}

// currentRole returns the role. It is unknown on a node that has been told of a join and has not seen that in its data,
// and on one that has only been refilled since it started.
func (c *roleCache) currentRole(v *engine.View) (r role, known bool) {
	c.observe(v)
	latest, join := c.latest.Load(), c.join.version.Load()
	if latest == nil {
		return role{}, join == nil && !v.Refilling
	}
	return latest.role, latest.member || v.Writable || join == nil || latest.from.atLeast(*join)
}
