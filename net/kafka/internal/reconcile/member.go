package reconcile

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

// Member is a member of a group. The exported fields are its stored state.
type Member struct {
	ID, InstanceID string
	Profile
	// Epoch is the member's current epoch. PreviousEpoch is the epoch that the member still uses if it missed the reply
	// that carried Epoch.
	Epoch, PreviousEpoch int32
	// Assigned has the partitions that the member may use, and Revoking those that it must give up. Both map a
	// partition to the epoch at which the member got it.
	Assigned, Revoking map[Partition]int32

	target []Partition // sorted
	// atTarget is set if Assigned equals target, and assignmentConfirmed if the member has reported owning Assigned.
	atTarget, assignmentConfirmed   bool
	sessionDeadline, revokeDeadline time.Duration
}

// Profile holds the settings and the subscription that a member has sent. Its slices are sorted and never modified.
type Profile struct {
	Client
	Rack, Assignor, TopicPattern string
	RebalanceTimeout             time.Duration
	// The member subscribes to the topics in SubscribedTopics by name, and to those in MatchedTopics through
	// TopicPattern.
	SubscribedTopics, MatchedTopics []string
	// Classic is nil for a member of the consumer protocol.
	Classic *ClassicSettings
}

// updatedBy returns the profile with a heartbeat's changes.
func (p Profile) updatedBy(h *Heartbeat) Profile {
	p.Client, p.Rack, p.Assignor = h.Client, cmp.Or(h.Rack, p.Rack), cmp.Or(h.Assignor, p.Assignor)
	p.RebalanceTimeout = cmp.Or(h.RebalanceTimeout, p.RebalanceTimeout)
	p.Classic = h.Classic
	if h.SubscribedTopics != nil {
		p.SubscribedTopics = h.SubscribedTopics
	}
	if h.TopicPattern != nil {
		p.TopicPattern = *h.TopicPattern
	}
	if h.MatchedPattern == p.TopicPattern {
		p.MatchedTopics = h.MatchedTopics
	}
	return p
}

func (p *Profile) sameSubscription(q *Profile) bool {
	return p.TopicPattern == q.TopicPattern &&
		slices.Equal(p.SubscribedTopics, q.SubscribedTopics) &&
		slices.Equal(p.MatchedTopics, q.MatchedTopics)
}

func (p *Profile) equal(q *Profile) bool {
	return p.Client == q.Client && p.Rack == q.Rack && p.Assignor == q.Assignor &&
		p.RebalanceTimeout == q.RebalanceTimeout && p.sameSubscription(q) && p.Classic.equal(q.Classic)
}

// topics returns the sorted names of the subscribed topics.
func (p *Profile) topics() []string {
	switch {
	case len(p.MatchedTopics) == 0:
		return p.SubscribedTopics
	case len(p.SubscribedTopics) == 0:
		return p.MatchedTopics
	}
	all := slices.Concat(p.SubscribedTopics, p.MatchedTopics)
	slices.Sort(all)
	return slices.Compact(all)
}

func (m *Member) memoryBytes() int {
	n := memberOverhead + len(m.InstanceID) + len(m.ClientID) + len(m.Host) + len(m.User) +
		len(m.Rack) + len(m.TopicPattern)
	var protocols []string
	if m.Classic != nil {
		protocols = m.Classic.Protocols
	}
	for _, names := range [][]string{m.SubscribedTopics, m.MatchedTopics, protocols} {
		for _, name := range names {
			n += nameOverhead + len(name)
		}
	}
	return n
}

// Target returns the sorted partitions that the member is meant to get. The slice is never modified.
func (m *Member) Target() []Partition { return m.target }

// SortedPartitions returns the partitions of the given sets, such as Member.Assigned, as one sorted list. The result is
// not nil.
func SortedPartitions(sets ...map[Partition]int32) []Partition {
	list := []Partition{}
	for _, held := range sets {
		list = slices.AppendSeq(list, maps.Keys(held))
	}
	slices.SortFunc(list, Partition.Compare)
	return list
}

// heldSinceEpoch returns the epoch at which the member got a partition that it holds.
func (m *Member) heldSinceEpoch(p Partition) (epoch int32, held bool) {
	if epoch, held = m.Assigned[p]; !held {
		epoch, held = m.Revoking[p]
	}
	return epoch, held
}

// acceptsEpoch reports whether a heartbeat's epoch is valid. The member's previous epoch is valid too, because a reply
// may have been lost, but only if the member reports no partition that it does not hold.
func (m *Member) acceptsEpoch(h *Heartbeat) bool {
	if h.Epoch == m.Epoch {
		return true
	}
	for p := range h.OwnedPartitions {
		if _, held := m.heldSinceEpoch(p); !held {
			return false
		}
	}
	return h.Epoch == m.PreviousEpoch && m.Epoch != TemporaryLeaveEpoch
}

// CheckCommit returns OK if the member may commit offsets for the partitions with the given epoch. An earlier epoch is
// valid for partitions that the member has held since that epoch, because the member may send a commit before it
// receives the reply that raises its epoch.
func (m *Member) CheckCommit(epoch int32, partitions []Partition) Code {
	if m.Classic != nil && epoch != m.Epoch {
		return IllegalGeneration
	}
	if epoch > m.Epoch || epoch <= 0 {
		return StaleEpoch
	}
	for _, p := range partitions {
		if since, held := m.heldSinceEpoch(p); epoch < m.Epoch && (!held || since > epoch) {
			return StaleEpoch
		}
	}
	return OK
}

// deadline returns when the member is removed, unless it sends a heartbeat or finishes revoking before then.
func (m *Member) deadline() time.Duration {
	if len(m.Revoking) > 0 {
		return min(m.sessionDeadline, m.revokeDeadline)
	}
	return m.sessionDeadline
}

func countOwned(held map[Partition]int32, owned map[Partition]bool) (n int) {
	for p := range owned {
		if _, ok := held[p]; ok {
			n++
		}
	}
	return n
}
