// Package stat has the JSON form of a broker's topics and consumer groups, and its latency histograms. Unlike
// net/admin, which serves them, it builds on every platform.
package stat

import "slices"

// Topic is an element of /topics and of /stats.
type Topic struct {
	Name         string `json:"name"`
	Partitions   uint16 `json:"partitions"`
	State        string `json:"state"`
	CreatedEpoch uint32 `json:"created_epoch"`
	ID           uint16 `json:"id"`
	Durability   string `json:"durability"`
	// What is missing is not limited.
	RetentionMs     uint64 `json:"retention_ms,omitempty"`
	RetentionBytes  uint64 `json:"retention_bytes,omitempty"`
	RetentionUnread string `json:"retention_unread,omitempty"` // keep or delete, where there is a limit
	Index           bool   `json:"index,omitempty"`
	KeyHash         string `json:"key_hash,omitempty"` // missing for fnv1a
	MaxKeyBytes     uint16 `json:"max_key_bytes,omitempty"`
	Produced        uint64 `json:"produced"`
	Bytes           uint64 `json:"bytes"`
	Delivered       uint64 `json:"delivered"`
	Dropped         uint64 `json:"dropped"`
	DLQ             uint64 `json:"dlq"`

	Messages  uint64 `json:"messages" doc:"Messages that are stored now, including aborted ones and the gaps of an import"`
	DiskBytes uint64 `json:"disk_bytes" doc:"Bytes that one copy of its messages and indexes takes on disk"`
	DedupIDs  uint64 `json:"dedup_ids,omitempty" doc:"Message ids that are held so that a repeat stores nothing"`

	// Kafka has the Kafka configs that are set. Retention is dormant while their cleanup.policy lacks "delete".
	Kafka map[string]string `json:"kafka,omitempty"`

	// Compaction is set if the topic is compacted.
	Compaction *Compaction `json:"compaction,omitempty"`

	// Import is set if the topic is or was copied from Kafka.
	Import *Import `json:"import,omitempty"`

	PartitionStats []Partition `json:"partition_stats,omitempty"` // /stats only

	// RetentionHolds is ordered by size, largest first. Only the leader reports it.
	RetentionHolds []RetentionHold `json:"retention_holds,omitempty"`

	// Spread is set for a share of a spread topic. All other fields then describe only the share, with local partition numbers.
	Spread     *Spread     `json:"spread,omitempty"`
	Definition *Definition `json:"definition,omitempty"`
	// Placement is set instead for a whole spread topic. Its figures lack the replica groups in Unreachable.
	Placement   []Share       `json:"placement,omitempty"`
	Unreachable []Unreachable `json:"unreachable,omitempty"`
	Lagging     []Lagging     `json:"lagging,omitempty"`
}

// Import says where a Topic is or was copied from.
type Import struct {
	State           string `json:"state"` // copying or finished
	SourceClusterID string `json:"source_cluster_id"`
	SourceTopicID   string `json:"source_topic_id"` // as Kafka prints it
}

// RetentionHold is a group whose unacknowledged messages keep retention from removing part of a Topic.
type RetentionHold struct {
	Group    string `json:"group"`
	Messages uint64 `json:"messages"`
	Bytes    uint64 `json:"bytes"`
	Members  int    `json:"members"`
}

// Partition is a partition of a Topic.
type Partition struct {
	Partition int    `json:"partition"`
	FirstSeq  uint64 `json:"first_seq"`
	LastSeq   uint64 `json:"last_seq"`
	Depth     uint64 `json:"depth"`

	ReplicaGroup string `json:"replica_group,omitempty"` // of a whole spread topic
	Shard        *int   `json:"shard,omitempty"`         // on a broker with several
}

// Group is an element of /groups and of /stats; only the latter has settings, members and partitions. At any moment published =
// acknowledged + dropped + skipped + in_flight + waiting; these are committed and survive restarts, retries counts from the start.
type Group struct {
	Group           string `json:"group"`
	Topic           string `json:"topic"`
	Lag             uint64 `json:"lag"`
	State           string `json:"state"`
	InFlight        uint64 `json:"in_flight"`
	Waiting         uint64 `json:"waiting"`
	Delayed         uint64 `json:"delayed"` // of waiting
	Published       uint64 `json:"published"`
	Acknowledged    uint64 `json:"acknowledged"`
	Dropped         uint64 `json:"dropped"`
	Skipped         uint64 `json:"skipped"` // by tag, by age, or because redriven for another group
	DLQ             uint64 `json:"dlq"`
	Retries         uint64 `json:"retries"`
	MembershipEpoch uint32 `json:"membership_epoch"`
	AssignmentEpoch uint32 `json:"assignment_epoch"`

	// TotalLag is the lag of all partitions together. Lag is the largest one, except in a Kafka group, where the two
	// are equal.
	TotalLag uint64 `json:"total_lag"`
	// Due counts the messages that are due and unacknowledged, including those in flight.
	Due uint64 `json:"due"`
	// HandoverTimeouts and IdleMs, the time without members, count from when this node became the leader.
	HandoverTimeouts uint64 `json:"handover_timeouts"`
	IdleMs           int64  `json:"idle_ms"`

	// Type is one of TypeNative and its siblings.
	Type  string `json:"type,omitempty"`
	Stall *Stall `json:"stall,omitempty" doc:"Present while it is not moving or is late. Only the leader has it"`

	LagMs *int64 `json:"lag_ms,omitempty" doc:"How long its oldest unfinished message has been due; absent if unknown"`
	// StartUnknown is KafkaTopic.StartUnknown.
	StartUnknown bool `json:"start_unknown,omitempty" doc:"A Kafka group's lag may omit earlier messages"`

	OldestDue *OldestDue `json:"oldest_due,omitempty" doc:"In a work queue: the job that has been due longest"`
	LimitedBy string     `json:"limited_by,omitempty" doc:"The setting that holds jobs back now, which is not a stall"`

	Settings   *GroupSettings   `json:"settings,omitempty"`
	Members    []Member         `json:"members,omitempty"`
	Partitions []GroupPartition `json:"partitions,omitempty"`

	// Unreachable names the replica groups of a spread topic that the figures lack.
	Unreachable []Unreachable `json:"unreachable,omitempty"`
	// Lagging is that of the Topic.
	Lagging []Lagging `json:"lagging,omitempty"`
}

// GroupSettings are the settings that apply to a Group, its own and the broker's, under the names that SUB and DECLARE have
// for them. MaxAttempts is 0 where there is no maximum; RetryDelaysMs are the times before the second, third, ... attempt,
// the last of which repeats. A broadcast group has neither strategy nor retries.
type GroupSettings struct {
	Broadcast     bool    `json:"broadcast"`
	LeaseMs       int64   `json:"lease_ms"`
	MaxAttempts   int     `json:"max_attempts"`
	Ordered       bool    `json:"ordered"`
	Retry         string  `json:"retry,omitempty"`
	RetryDelaysMs []int64 `json:"retry_delays_ms,omitempty"`
	Start         string  `json:"start"`
	Strategy      string  `json:"strategy,omitempty"`
	HandoverMs    int64   `json:"handover_ms,omitempty"`
	IdleExpiryMs  int64   `json:"idle_expiry_ms,omitempty"`

	Shared     bool     `json:"shared,omitempty"`
	MaxMembers int      `json:"max_members,omitempty"`
	Tags       []string `json:"tags,omitempty"`
	Paused     bool     `json:"paused,omitempty"`
	MaxAgeMs   int64    `json:"max_age_ms,omitempty"`

	MaxInFlight      int `json:"max_in_flight,omitempty"`
	MaxRatePerMinute int `json:"max_rate_per_minute,omitempty"`
}

// Member is a member of a Group, and an element of /groups/NAME.
type Member struct {
	Member          uint64 `json:"member"`
	MemberStr       string `json:"member_str,omitempty" doc:"member in decimal; the number may exceed 2^53"`
	AssignmentEpoch uint32 `json:"assignment_epoch"`
	OwnershipEpoch  uint64 `json:"ownership_epoch"`
	Lag             uint64 `json:"lag"`
	InstalledEpoch  uint32 `json:"installed_epoch"`
	Connected       bool   `json:"connected"`
	Addr            string `json:"addr,omitempty"`      // of the client's connection
	InFlight        uint64 `json:"in_flight,omitempty"` // in a shared group

	Client string `json:"client,omitempty" maxLength:"128" doc:"The name that a connected member's client gives itself"`
	User   string `json:"user,omitempty" doc:"The user that a connected member has authenticated as"`
	HTTP   bool   `json:"http,omitempty" doc:"A node holds it for the HTTP API's receive requests"`

	ReplicaGroup string `json:"replica_group,omitempty"` // of a whole spread topic
}

// GroupPartition is a partition as a Group sees it. Member is 0 where nobody owns it.
type GroupPartition struct {
	Partition      int    `json:"partition"`
	Member         uint64 `json:"member"`
	MemberStr      string `json:"member_str,omitempty" doc:"member in decimal, unless it is 0; the number may exceed 2^53"`
	OwnershipEpoch uint64 `json:"ownership_epoch"`
	Installed      bool   `json:"installed"`
	AckFloor       uint64 `json:"ack_floor"`
	LastSeq        uint64 `json:"last_seq"`
	Lag            uint64 `json:"lag"`
	InFlight       uint64 `json:"in_flight"`

	LagMs *int64 `json:"lag_ms,omitempty" doc:"How long its oldest unfinished message has been due; absent if unknown"`

	Unsettled []Range `json:"unsettled,omitempty"` // with unsettled=listed only

	Stall *Stall `json:"stall,omitempty" doc:"Why it is not moving, unless the reason concerns the whole group"`

	ReplicaGroup string `json:"replica_group,omitempty"` // of a whole spread topic
}

// Range is messages that follow each other.
type Range struct {
	First uint64 `json:"first"`
	Last  uint64 `json:"last"`
}

// Spread places a Topic within the spread topic that it is a share of.
type Spread struct {
	// State is "placing" or "active".
	State string `json:"state"`
	Epoch uint64 `json:"epoch"`
	// ReplicaGroup is this group's name in the route, and ReplicaGroups the number of groups that hold a share.
	ReplicaGroup  string `json:"replica_group"`
	ReplicaGroups int    `json:"replica_groups"`
	// FirstPartition is the global number of local partition 0. Partitions counts those of all shares.
	FirstPartition int `json:"first_partition"`
	Partitions     int `json:"partitions"`
}

// Stored returns how many messages retention has not removed.
func (p Partition) Stored() uint64 {
	if p.LastSeq == 0 {
		return 0
	}
	return p.LastSeq + 1 - p.FirstSeq
}

// Connected is MemberCount for the connected members.
func (g *Group) Connected() int {
	connected := Group{Members: slices.DeleteFunc(slices.Clone(g.Members), func(m Member) bool { return !m.Connected })}
	return connected.MemberCount()
}

// MemberCount returns the number of consumers. On a spread topic each of them is a member in every replica group.
func (g *Group) MemberCount() (n int) {
	counts := map[string]int{}
	for _, m := range g.Members {
		counts[m.ReplicaGroup]++
		n = max(n, counts[m.ReplicaGroup])
	}
	return n
}
