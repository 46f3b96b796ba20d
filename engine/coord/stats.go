package coord

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/internal/definition"
	"github.com/mortarmq/mortarmq/internal/stat"
)

// Query selects what Stats includes. Delivery pauses while the statistics are collected, so ask only for what is
// needed.
type Query struct {
	// Topics and Groups include the statistics of topics and of groups.
	Topics, Groups bool
	// Unsettled asks for GroupPartitionStats.Unsettled, which may be long.
	Unsettled bool
	// Topic, unless empty, selects only that topic and its groups. Group, unless empty, selects only the groups of that
	// name.
	Topic, Group string
	// Filter, if not nil, limits the topics and groups further.
	Filter *Filter
}

// Filter selects topics and groups by name.
type Filter struct {
	// Keep is called on the coordinator's goroutine and must not block. For a topic, group is empty.
	Keep func(topic, group string) bool
}

func (q *Query) selects(topic, group string) bool {
	return (q.Topic == "" || q.Topic == topic) && (q.Filter == nil || q.Filter.Keep(topic, group))
}

// Everything asks for all topics and groups.
var Everything = Query{Topics: true, Groups: true}

// Stats is an immutable snapshot of the coordinator's state. Topics, groups, members and partitions are sorted by id. A
// standby coordinator reports the committed state as far as it has received it. It lacks what is never written to a
// log, such as which members are connected and which assignments they have confirmed.
type Stats struct {
	// Epoch is the leader epoch, MutationID the last metadata mutation applied.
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
	// Sessions is the number of connections that sent the coordinator anything.
	Sessions int
	// E2E is the time from a publish's arrival to its ACK being durable, over the last 60 s.
	E2E          Quantiles
	Transactions TxStats
	// KafkaTransactions is Coordinator.KafkaTxStats.
	KafkaTransactions KafkaTxStats
	Jobs              JobStats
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
	// Durability is what a publish that does not ask for one gets: "memory", "local" or "quorum".
	Durability string
	// Retention has the limits on the age and size of what it keeps.
	Retention metadata.Retention
	// Index reports whether the topic has an index by key and message id.
	Index bool
	// MaxKeyBytes is the topic's limit on the size of a key. It is 0 unless the topic allows keys above
	// protocol.MaxKeyLen.
	MaxKeyBytes uint16
	// Kafka has the topic's Kafka configs. A cleanup.policy among them can turn Retention off.
	Kafka metadata.KafkaConfigs
	// Import is the zero value unless the topic is or was copied from Kafka.
	Import metadata.Import
	// Compaction is nil unless the topic is compacted.
	Compaction *CompactionStats
	// RetentionHolds are this topic's part of Coordinator.RetentionHolds.
	RetentionHolds []RetentionHold
	// Produced counts the committed messages, without duplicates, and ProducedBytes is the size of their keys and
	// values. The other three are sums over all groups. Delivered counts acknowledged messages, Dropped those that were
	// rejected or ran out of attempts, and DLQ those that reached a dead-letter topic.
	Produced, ProducedBytes uint64
	Delivered, Dropped, DLQ uint64
	// TimerSpans counts the ranges of sequences in which groups wait for delayed messages. TimerStored counts the
	// delayed messages that the timer store keeps because their segments were removed. Both are 0 on a follower.
	TimerSpans, TimerStored uint64
	// Messages counts what is stored, including the messages that compaction and the timer store keep, and those of
	// aborted transactions.
	Messages uint64
	// DiskBytes is the size of this node's copy, including Parcels. It is 0 until Engine.MeasureTopics sets it.
	DiskBytes uint64
	// QueuedBytes is the size of the topic's publishes that wait in the shards' queues. Engine.Stats sets it.
	QueuedBytes uint64
	// Parcels says how much of the hidden topics, in which compaction and the timer store keep messages, belongs to
	// this topic.
	Parcels []ParcelShare
	// Parts has one element per partition, in order.
	Parts []PartitionStats
	// LogStarts has the result of Coordinator.LogStart for each partition. It is nil unless the topic is compacted.
	LogStarts []uint64
	// Incarnation is 0 unless an earlier topic had the same id.
	Incarnation uint64
	// Route is set if the topic is a share of a spread topic. All other fields describe only the share.
	Route *metadata.Route
	// Definition summarizes a share's copy of its spread topic's definition. RetentionWait is how long retention has
	// waited for that copy to be confirmed. It is 0 unless the wait is overdue.
	Definition    definition.Status
	RetentionWait time.Duration
}

// ParcelShare is a topic's part of one journal's partition of a hidden topic.
type ParcelShare struct {
	// Topic is the id of the hidden topic.
	Topic   uint16
	Journal int
	// Fraction is between 0 and 1.
	Fraction float64
}

// PartitionStats describes one partition of a topic. Its messages are FirstSeq to LastSeq, both 0 if it never had any.
// Depth is the largest backlog among its groups.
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
	// State is "empty" (no members), "rebalancing" (an assignment is not fully installed), "stable", "paused" or
	// "deleting".
	State           string
	MembershipEpoch uint32
	AssignmentEpoch uint32
	Settings        GroupSettings
	// Lag is the largest lag among the group's partitions. InFlight is the number of messages under a lease. Waiting is
	// the number of messages that wait for their first delivery, for another attempt, or for their dead letter to be
	// written.
	Lag, InFlight, Waiting uint64
	// Delayed counts the messages in Waiting that the group has reached and whose publisher's delay has not passed.
	Delayed uint64
	// Due is InFlight + Waiting minus the delayed messages that are not due yet. It can be too high: a delayed message
	// counts as due if it was stored before this process started and the group has not reached it. If only some
	// messages in a range of delayed ones are due, their number is estimated, and is at least 1.
	Due uint64
	// HandoverTimeouts counts the partitions that moved before their owner had finished with them, since this node
	// began to lead.
	HandoverTimeouts uint64
	// Idle is how long the group has been without members and unused, as far as this leader has seen.
	Idle time.Duration
	// Published is the number of messages after the position at which the group started or was reset. Of those,
	// Acknowledged and Dropped are finished, and DLQ of the dropped ones have a dead letter. All are committed and
	// survive restarts: Published = Acknowledged + Dropped + Skipped + InFlight + Waiting at any moment. In a broadcast
	// group they are sums over the current members, each of which receives every message.
	Published, Acknowledged, Dropped, DLQ uint64
	// Skipped counts the messages that did not match the group's tags. It survives restarts, too.
	Skipped uint64
	// Retries counts redeliveries since the broker's start.
	Retries uint64
	Members []MemberStats
	// Parts has one element per partition of the topic, in order.
	Parts []GroupPartitionStats
	// Stall says why the group is not moving. It is nil if the group moves or has no work, and on a follower. Most
	// reasons show only once two queries at least 2 s apart have seen no progress.
	Stall *stat.Stall
	// OldestDue is the job of a work queue that has been due longest. It is nil if none is due, and on a follower.
	OldestDue *stat.OldestDue
	// LimitedBy names the setting that holds back the jobs of a work queue, if one does.
	LimitedBy string
}

// MemberStats describes one member of a group.
type MemberStats struct {
	ID        uint64
	Connected bool
	// Addr is the address of a connected member. It is empty on a follower.
	Addr string
	// Client is the name that a connected member's client has given itself, and User whom it has authenticated as.
	Client, User string
	// AssignmentEpoch is the epoch of the group's target assignment. InstalledEpoch is the epoch of the last assignment
	// that the member has confirmed.
	AssignmentEpoch uint32
	InstalledEpoch  uint32
	// OwnershipEpoch is the highest ownership epoch among the member's partitions, or 0 if it has none. Lag is the
	// largest lag among them. A member of a broadcast group owns every partition.
	OwnershipEpoch uint64
	Lag            uint64
	// InFlight is how many messages the member holds, in a shared group and on the leader only.
	InFlight uint64
}

// GroupSettings are the settings that apply to a group, its own or the broker's.
type GroupSettings struct {
	// Strategy is "sticky", "averagely" or "circle", Retry "exponential", "rocketmq" or "list"; both are empty in a
	// broadcast group, which has neither.
	Strategy, Retry    string
	Broadcast, Ordered bool
	// StartLatest reports that the group started after the newest message instead of at the oldest.
	StartLatest bool
	// MaxAttempts is how many attempts a message gets, or 0 for no maximum. RetryDelays has the delay before the second
	// attempt, the third, and so on; the last delay repeats. Exponential delays get some jitter.
	MaxAttempts int
	RetryDelays []time.Duration
	Lease       time.Duration
	// Handover and IdleExpiry are 0 where they are not set.
	Handover, IdleExpiry time.Duration
	// MaxAge is the age beyond which messages are skipped, or 0.
	MaxAge time.Duration
	// MaxInFlight and MaxRatePerMinute are the limits of a work queue, or 0.
	MaxInFlight, MaxRatePerMinute int
	// A shared group has no Strategy. MaxMembers is 0 where it is not set, and Tags empty without a filter.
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
	Installed      bool
	// The group has finished every message up to AckFloor. LastSeq is the last committed message, and Lag is the
	// distance between the two.
	AckFloor uint64
	LastSeq  uint64
	Lag      uint64
	InFlight uint64
	// Unsettled are the messages without a committed acknowledgement or drop, if the Query asks for them. A broadcast
	// group reports none, because each member has its own.
	Unsettled []ledger.Range
	// Stall says why this partition is not moving, unless the reason concerns the whole group.
	Stall *stat.Stall
}
