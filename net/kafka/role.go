package kafka

import (
	"sync/atomic"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

// replicaGroupRole says whether a replica group is a member of a Kafka cluster of several replica groups, and which
// slot it has. The slot is the member's number, from which its broker ids are derived; the home has slot 0. The zero
// value is not a member.
type replicaGroupRole struct {
	isMember   bool
	memberSlot int32
}

func (r replicaGroupRole) isSecondary() bool { return r.memberSlot != 0 }

func (r replicaGroupRole) brokerID(node int32) int32 {
	return (&kafkahome.Member{Slot: r.memberSlot}).BrokerID(node)
}

// roleCache remembers the replica group's role, which cannot be looked up while the node is reopening its data or
// copying it from the leader. A secondary that forgot its role would give clients the broker ids of the home. Any
// goroutine may call its methods.
type roleCache struct {
	latest   atomic.Pointer[observedRole]
	joinFile joinFile
	// memberRegistry is the latest registry in which the replica group was a member, or nil.
	memberRegistry atomic.Pointer[port.Registry]
}

// observedRole is a role, and the version of the member list in which it was found.
type observedRole struct {
	replicaGroupRole
	memberListVersion memberListVersion
}

// observe updates the cached role from v. It does nothing if v shows no membership while the node's data is closed or
// being refilled.
func (c *roleCache) observe(v *engine.View) {
	var now observedRole
	if own := api.KafkaClusterMembership(v).Own(); own != nil {
		now.replicaGroupRole = replicaGroupRole{isMember: true, memberSlot: own.Slot}
		c.memberRegistry.Store(v.Registry)
	} else if v.Registry == nil || v.Refilling {
		return
	}
	if s := v.Registry.KafkaHome(); s != nil {
		now.memberListVersion = memberListVersionOf(&s.Cluster)
	}
	if was := c.latest.Load(); was == nil || *was != now {
		c.latest.Store(new(now))
	}
}

// currentRole returns the replica group's role. known is false on a follower whose joinFile records a join that its
// data does not show yet. It is also false if the node has been refilling its data ever since it started.
func (c *roleCache) currentRole(v *engine.View) (r replicaGroupRole, known bool) {
	c.observe(v)
	latest, join := c.latest.Load(), c.joinFile.version.Load()
	if latest == nil {
		return replicaGroupRole{}, join == nil && !v.Refilling
	}
	return latest.replicaGroupRole,
		latest.isMember || v.Writable || join == nil || latest.memberListVersion.atLeast(*join)
}
