package coord

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/internal/definition"
	"github.com/mortarmq/mortarmq/internal/stat"
)

// Query selects what Stats includes. Delivery pauses while the statistics are collected, so ask only for what is
// needed.
type Query struct {
	// Topics asks for the statistics of topics, and Groups for those of consumer groups.
	Topics, Groups bool
	// Unsettled asks for each group's ranges of unfinished messages (GroupPartitionStats.Unsettled). That list may be
	// long.
	Unsettled bool
	// Topic, unless empty, selects only that topic and its groups. Group, unless empty, selects only the groups of that
	// name.
	Topic, Group string
	// Filter, if not nil, limits the topics and groups further.
	Filter *Filter
	// OmitGroupParts leaves out GroupStats.Parts, which take most of the memory.
	OmitGroupParts bool
	// ProcessCounters asks for the counters of the listeners and of memory, which are slow to collect. The broker adds
	// them; the coordinator ignores this field.
	ProcessCounters bool
}

// Filter selects topics and groups by name.
type Filter struct {
	// Keep reports whether to include a topic or group. For a topic, the argument group is empty. Keep is called on the
	// coordinator's goroutine and must not block.
	Keep func(topic, group string) bool
}

func (q *Query) selects(topic, group string) bool {
	return (q.Topic == "" || q.Topic == topic) && (q.Filter == nil || q.Filter.Keep(topic, group))
}

// Everything is the Query that asks for all topics and groups.
var Everything = Query{Topics: true, Groups: true}

// Stats is an immutable snapshot of the coordinator's state. Topics, groups, members and partitions are sorted by id. A
// standby coordinator reports the committed state as far as it has received it. It lacks what is never written to a
// log, such as which members are connected and which assignments they have confirmed.
//
// Each topic and each group is described as of one instant. A large result is collected over several turns, groups
// first, so a topic's figures may be newer than those of its groups.
type Stats struct {
	// Epoch is the leader epoch. MutationID is the id of the last metadata mutation that was applied.
	Epoch      uint32
	MutationID uint64
	// FeatureLevel is the finalized feature level.
	FeatureLevel uint16
	// Fenced reports whether a final backup has fenced writes.
	Fenced bool
	// MetadataState is "ok", "read_only" or "quarantined"; MetadataReason says why it is not ok.
	MetadataState  string
	MetadataReason string
	Topics         []TopicStats
	Groups         []GroupStats
	// Sessions is the number of open connections that have sent the coordinator a request that only a leader serves.
	Sessions int
	// E2E is the end-to-end latency over the last 60 s: the time from a message's arrival until a consumer's ACK of it
	// is durable.
	E2E          Quantiles
	Transactions TxStats
	// KafkaTransactions describes Kafka transactions; see Coordinator.KafkaTxStats.
	KafkaTransactions KafkaTxStats
	// Jobs describes the deduplication and cancellation of messages by id.
	Jobs JobStats
}

// Quantiles holds the quantiles of a duration, in milliseconds. Count is the number of samples they come from.
type Quantiles struct {
	P50Ms, P90Ms, P99Ms float64
	Count               uint64
}

// TopicStats describes one topic. The counters run from the broker's start.
type TopicStats struct {
	ID         uint16
	Name       string
	Partitions uint16
	// State is "active" or "deleting".
	State        string
	CreatedEpoch uint32
	// Durability applies to publishes that do not specify one. It is "memory", "local" or "quorum".
	Durability string
	// Retention has the limits on the age and total size of the topic's messages.
	Retention metadata.Retention
	// Index reports whether the topic has an index by key and message id.
	Index bool
	// KeyHash is the setting key_hash, or "" for the default.
	KeyHash string
	// MaxKeyBytes is the topic's limit on the size of a key. It is 0 unless the topic allows keys longer than
	// protocol.MaxKeyLen.
	MaxKeyBytes uint16
	// Kafka has the topic's Kafka configs. A cleanup.policy among them can turn Retention off.
	Kafka metadata.KafkaConfigs
	// Import describes the topic's import from Kafka. It is the zero value for a topic that was never imported.
	Import metadata.Import
	// Compaction is nil unless the topic is compacted.
	Compaction *CompactionStats
	// RetentionHolds lists the groups that keep retention from removing this topic's expired messages.
	RetentionHolds []RetentionHold
	// Produced counts the committed messages, without duplicates. ProducedBytes is the size of their keys and values.
	Produced, ProducedBytes uint64
	// These are sums over all groups. Delivered counts the acknowledged messages. Dropped counts those that were
	// rejected or ran out of attempts. DLQ counts those that reached a dead-letter topic.
	Delivered, Dropped, DLQ uint64
	// TimerSpans counts the ranges of sequences in which groups wait for delayed messages. TimerStored counts the
	// delayed messages that the timer store keeps because their segments were removed. Both are 0 on a follower.
	TimerSpans, TimerStored uint64
	// DedupIDs counts the message ids that are held to detect duplicates.
	DedupIDs uint64
	// Messages is the number of stored messages. It includes those that compaction and the timer store keep in parcels,
	// and those of aborted transactions.
	Messages uint64
	// DiskBytes is the size of this node's copy, including Parcels. It is 0 until Engine.MeasureTopics sets it.
	DiskBytes uint64
	// QueuedBytes is the size of the topic's publishes that wait in the shards' queues. Engine.Stats sets it.
	QueuedBytes uint64
	// Parcels has this topic's fraction of each hidden partition. Hidden partitions store the parcels in which
	// compaction and the timer store keep the messages of all topics.
	Parcels []ParcelShare
	// Parts has one element per partition, in order.
	Parts []PartitionStats
	// Shards has the shard of each partition. It is nil on a broker with one shard.
	Shards []int
	// LogStarts has, for each partition, the sequence before which retention and purges have removed all messages. It
	// is nil unless the topic is compacted.
	LogStarts []uint64
	// Incarnation is 0 unless an earlier topic had the same id.
	Incarnation uint64
	// Route is set if this is the local placement of a spread topic. The other fields then describe only that
	// placement.
	Route *metadata.Route
	// Definition summarizes the local copy of a spread topic's definition. RetentionWait is how long retention has
	// waited for that copy to be confirmed. It is 0 unless the wait is overdue.
	Definition    definition.Status
	RetentionWait time.Duration
}

// ParcelShare says what fraction of one partition of a hidden topic is taken up by the parcels of one ordinary topic. A
// hidden topic has one partition for each journal.
type ParcelShare struct {
	// Topic is the id of the hidden topic.
	Topic   uint16
	Journal int
	// Fraction is the ordinary topic's portion of the hidden partition, between 0 and 1.
	Fraction float64
}

// PartitionStats describes one partition of a topic. FirstSeq and LastSeq are the sequences of its first and last
// message, or 0 if it never had any. Depth is the largest backlog among its groups.
type PartitionStats struct {
	FirstSeq, LastSeq uint64
	Depth             uint64
}

// GroupStats describes one group.
type GroupStats struct {
	ID      uint16
	Name    string
	TopicID uint16
	Topic   string
	// State is "empty", "rebalancing", "stable", "paused" or "deleting". An empty group has no members. A group is
	// rebalancing until its members have taken over all their assigned partitions.
	State           string
	MembershipEpoch uint32
	AssignmentEpoch uint32
	Settings        GroupSettings
	// Lag is the largest lag among the group's partitions. InFlight is the number of messages under a lease. Waiting is
	// the number of messages that wait for their first delivery, for another attempt, or for their dead letter to be
	// written.
	Lag, InFlight, Waiting uint64
	// Delayed is the part of Waiting whose delay, set by the publisher, has not passed. It counts only messages that
	// the group has already reached.
	Delayed uint64
	// Due is InFlight + Waiting minus the delayed messages that are not due yet. It can be too high: a delayed message
	// counts as due if it was stored before this process started and the group has not reached it. If only some
	// messages in a range of delayed ones are due, their number is estimated, and is at least 1.
	Due uint64
	// LagMs is how long the oldest message that the group has yet to finish has been due, or 0 if there is none. It is
	// valid only if LagMeasured is set, which it is not on a follower, or before a backlog on disk has been read.
	LagMs       int64
	LagMeasured bool
	// OmittedLag is the sum of the lags in the Parts that Query.OmitGroupParts has left out.
	OmittedLag uint64
	// HandoverTimeouts counts the partitions that moved before their owner had finished with them, since this node
	// began to lead.
	HandoverTimeouts uint64
	// Idle is how long the group has been without members and unused, as far as this leader has seen.
	Idle time.Duration
	// Published is the number of messages after the position at which the group started or was reset. Acknowledged and
	// Dropped count the finished ones among them. DLQ counts the dropped ones that have a dead letter. All four are
	// committed and survive restarts. At any moment, Published = Acknowledged + Dropped + Skipped + InFlight + Waiting.
	// In a broadcast group they are sums over the current members, each of which receives every message.
	Published, Acknowledged, Dropped, DLQ uint64
	// Skipped counts the messages that the group passed over: those filtered out for it, for example by its tags or its
	// maximum age, and those that were aborted or compacted. It survives restarts, too.
	Skipped uint64
	// CancelledAhead is the part of Skipped that the group has yet to pass over: cancelled messages that it has not
	// reached. Unlike the rest, it can fall.
	CancelledAhead uint64
	// Retries counts redeliveries since the broker's start.
	Retries uint64
	Members []MemberStats
	// Parts has one element per partition of the topic, in order.
	Parts []GroupPartitionStats
	// Stall says why the group is making no progress. It is nil if the group makes progress or has no work, and is
	// always nil on a follower. Most reasons appear only after two queries, at least 2 s apart, have seen no progress.
	Stall *stat.Stall
	// OldestDue describes the message of a work queue that has been due the longest. It is nil if none is due, and is
	// always nil on a follower.
	OldestDue *stat.OldestDue
	// LimitedBy names the setting that currently limits a work queue's deliveries. It is empty if none does.
	LimitedBy string
}

// MemberStats describes one member of a group.
type MemberStats struct {
	ID        uint64
	Connected bool
	// Addr is the address of a connected member. It is empty on a follower.
	Addr string
	// Client is the name that a connected member's client has given itself. User is the name under which it has
	// authenticated.
	Client, User string
	// HTTP says that a node holds the member for the HTTP API's receive requests. It is set only on the leader.
	HTTP bool
	// AssignmentEpoch is the epoch of the group's target assignment. InstalledEpoch is the epoch of the last assignment
	// that the member has confirmed.
	AssignmentEpoch uint32
	InstalledEpoch  uint32
	// OwnershipEpoch is the highest ownership epoch among the member's partitions, or 0 if it has none. Lag is the
	// largest lag among them. A member of a broadcast group owns every partition.
	OwnershipEpoch uint64
	Lag            uint64
	// InFlight is how many unacknowledged messages the member holds. It is set only for a work queue, and only on the
	// leader.
	InFlight uint64
}

// GroupSettings are a group's effective settings: its own, with the broker's defaults filled in.
type GroupSettings struct {
	// Strategy is how partitions are assigned: "sticky", "averagely" or "circle". Retry is the kind of retry schedule:
	// "exponential", "rocketmq" or "list". Both are empty for a broadcast group.
	Strategy, Retry    string
	Broadcast, Ordered bool
	// StartLatest reports that the group started after the newest message instead of at the oldest.
	StartLatest bool
	// MaxAttempts is how many attempts a message gets, or 0 for no maximum. RetryDelays has the delay before the second
	// attempt, the third, and so on; the last delay repeats. Exponential delays get some jitter.
	MaxAttempts int
	RetryDelays []time.Duration
	Lease       time.Duration
	// Handover is the extra time that a member gets to finish its messages when one of its partitions moves. IdleExpiry
	// is how long the group may be unused before it is deleted. Each is 0 if it is not set.
	Handover, IdleExpiry time.Duration
	// MaxAge is the age beyond which messages are skipped, or 0.
	MaxAge time.Duration
	// MaxInFlight and MaxRatePerMinute are the limits of a work queue, or 0.
	MaxInFlight, MaxRatePerMinute int
	// Shared is set for a work queue, which has no Strategy. MaxMembers is 0 if it is not set. Tags is empty if the
	// group has no tag filter.
	Shared, Paused bool
	MaxMembers     int
	Tags           []string
}

// GroupPartitionStats describes one partition for one group. Member is the partition's owner, or 0 if it has none. In a
// broadcast group every member reads every partition. AckFloor is then the lowest among the members, Lag the largest,
// and InFlight their sum.
type GroupPartitionStats struct {
	Member         uint64
	OwnershipEpoch uint64
	// Installed is set once the owner has confirmed its assignment, so that delivery may run.
	Installed bool
	// The group has finished every message up to AckFloor. LastSeq is the last committed message, and Lag is the
	// distance between the two.
	AckFloor uint64
	LastSeq  uint64
	Lag      uint64
	InFlight uint64
	// LagMs is GroupStats.LagMs for this partition alone.
	LagMs int64
	// Unsettled has the ranges of messages that have neither a committed acknowledgement nor a committed drop. It is
	// set only if the Query asks for it. A broadcast group reports none, because each member has its own ranges.
	Unsettled []ledger.Range
	// Stall says why this partition is not moving, unless the reason concerns the whole group.
	Stall *stat.Stall
}
