// Package kafkahome describes how several replica groups form one Kafka cluster.
//
// One replica group is the home. It has the cluster id, the topic ids and the plain topics, and it coordinates all
// Kafka groups and transactions. The others are secondaries, which only store partitions of spread topics. Kafka
// clients see a spread topic if its first share is in the home.
//
// The controller decides the members, a Cluster, and gives them to each replica group, which keeps them in its State.
// Who leads each replica group is stored nowhere: the leaders report it to each other.
package kafkahome

import (
	"encoding/hex"
	"errors"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// BrokersPerSlot separates the broker ids of two replica groups.
	BrokersPerSlot = 100_000
	// MaxSlot keeps broker ids away from those that the Java client derives for coordinators, by counting down from
	// the largest int32.
	MaxSlot = 10_000
	// MaxRestores is how often a secondary can be restored before its epochs exceed an int32.
	MaxRestores = 1<<(31-epochBits) - 1
	// EpochsPerRestore bounds a secondary's own leader epochs. A higher one would pass for an epoch of its next restore.
	EpochsPerRestore = 1 << epochBits
	// epochBits is the width of the leader epochs between two restores.
	epochBits = 20
)

// ID is a cluster id or a Kafka topic id. Its text form is hexadecimal.
type ID [16]byte

// MarshalText implements encoding.TextMarshaler.
func (id ID) MarshalText() ([]byte, error) { return hex.AppendEncode(nil, id[:]), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (id *ID) UnmarshalText(text []byte) error {
	if len(text) != hex.EncodedLen(len(id)) {
		return errors.New("an id has 32 hexadecimal digits")
	}
	_, err := hex.Decode(id[:], text)
	return err
}

// Member is a replica group of a Kafka cluster.
type Member struct {
	Group string `json:"group"`
	// Slot is 0 for the home. No two replica groups ever have the same one.
	Slot      int32 `json:"slot"`
	ClusterID ID    `json:"cluster_id"`
	// Addrs are the client addresses of the nodes.
	Addrs []string `json:"addrs"`
	// Restores counts how often a secondary was replaced by its restored copy.
	Restores uint32 `json:"restores,omitempty"`
}

// BrokerID returns the id under which Kafka clients know one of the member's nodes.
func (m *Member) BrokerID(node int32) int32 { return m.Slot*BrokersPerSlot + node }

// EpochBase is added to the member's leader epochs. It tells the epochs of a restored copy from those of its original,
// and keeps them higher: Kafka clients ignore a leader whose epoch is lower than one that they have seen.
func (m *Member) EpochBase() uint32 { return m.Restores << epochBits }

// Equal reports whether two members are the same in every field.
func (m *Member) Equal(o *Member) bool {
	return m.Group == o.Group && m.Slot == o.Slot && m.ClusterID == o.ClusterID && m.Restores == o.Restores &&
		slices.Equal(m.Addrs, o.Addrs)
}

// Cluster lists the members of a Kafka cluster. The zero value has never had a home.
type Cluster struct {
	// ID tells the Kafka clusters of two controllers apart. Kafka clients do not see it.
	ID uint64 `json:"id"`
	// Version rises with every change.
	Version uint64 `json:"version"`
	// Members ascend by slot, so the home is the first. There are none after the home has been removed.
	Members []Member `json:"members,omitempty"`
	// LastSlot is the highest slot that was ever given.
	LastSlot int32 `json:"last_slot,omitempty"`
}

// Home returns the home, or nil.
func (c *Cluster) Home() *Member {
	if len(c.Members) == 0 {
		return nil
	}
	return &c.Members[0]
}

// Secondaries returns the members other than the home.
func (c *Cluster) Secondaries() []Member { return c.Members[min(1, len(c.Members)):] }

// Member returns the member of that name, or nil.
func (c *Cluster) Member(group string) *Member {
	for i := range c.Members {
		if c.Members[i].Group == group {
			return &c.Members[i]
		}
	}
	return nil
}

// Serves reports whether Kafka clients see a spread topic.
func (c *Cluster) Serves(r *protocol.TopicRoute) bool {
	return len(c.Members) > 0 && r.Shares[0].Group == c.Members[0].Group
}

// Next returns a copy for the next version, whose members may be replaced.
func (c *Cluster) Next() Cluster {
	next := *c
	next.Version++
	next.Members = slices.Clone(c.Members)
	return next
}

// Equal reports whether two clusters are the same in every field.
func (c *Cluster) Equal(o *Cluster) bool {
	return c.ID == o.ID && c.Version == o.Version && c.LastSlot == o.LastSlot &&
		slices.EqualFunc(c.Members, o.Members, func(a, b Member) bool { return a.Equal(&b) })
}

// Validate checks a cluster that has had a home. The error wraps protocol.CodeInvalidRoute.
func (c *Cluster) Validate() error {
	invalid := func(format string, args ...any) error {
		return fmt.Errorf("the Kafka cluster %s: %w", fmt.Sprintf(format, args...), protocol.CodeInvalidRoute)
	}
	switch {
	case c.ID == 0 || c.Version == 0:
		return invalid("needs an id and a version")
	case c.LastSlot < 0 || c.LastSlot > MaxSlot:
		return invalid("has had %d secondaries, and the limit is %d", c.LastSlot, MaxSlot)
	case len(c.Members) > protocol.MaxShares:
		return invalid("has %d replica groups, and the limit is %d", len(c.Members), protocol.MaxShares)
	}
	for i, m := range c.Members {
		share := protocol.Share{Group: m.Group, ClusterID: m.ClusterID, Addrs: m.Addrs, Partitions: 1}
		if err := share.Validate(); err != nil {
			return err
		}
		same := func(o Member) bool { return o.Group == m.Group || o.ClusterID == m.ClusterID }
		switch {
		case m.Slot > c.LastSlot, i == 0 && m.Slot != 0, i > 0 && m.Slot <= c.Members[i-1].Slot:
			return invalid("gives replica group %q the slot %d", m.Group, m.Slot)
		case m.Restores > MaxRestores, i == 0 && m.Restores != 0:
			return invalid("cannot count %d restores of replica group %q", m.Restores, m.Group)
		case slices.ContainsFunc(c.Members[:i], same):
			return invalid("has the name or cluster id of replica group %q twice", m.Group)
		}
	}
	return nil
}
