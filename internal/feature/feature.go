// Package feature defines feature levels. A level is a set of storage formats. A broker writes nothing that belongs to a level until that level
// is finalized, so an upgrade can be rolled back up to that point.
package feature

import (
	"fmt"

	"github.com/mortarmq/mortarmq/protocol"
)

// Level is a feature level. Levels only rise.
type Level uint16

const (
	// Base is the level of data that names none: that of the first release, and a new metadata log.
	Base Level = 1
	// Oldest is the lowest level at which a broker serves. Older data is raised to it when it is opened.
	Oldest Level = 6
	// Newest is the highest level that this binary reads and writes.
	Newest Level = 7
)

// Feature is a capability whose data an older binary could not read.
type Feature struct {
	Name  string
	Level Level
	// Summary is one line for `mortarmq cluster features`.
	Summary string
}

// The features above Base.
var (
	IDReuse         = Feature{"id-reuse", 2, "ids of deleted topics are reused when all have been taken"}
	GroupHandover   = Feature{"group-handover", 2, "group setting handover_ms: a rebalance waits for running handlers"}
	GroupIdleExpiry = Feature{"group-idle-expiry", 2, "group setting idle_expiry_ms: a group without members is deleted"}
	Batches         = Feature{"batches", 2, "batches, compression and message properties (headers, tag, id, producer time)"}
	KeyIndex        = Feature{"key-index", 2, "topic setting index: find messages by key or id without a scan"}
	Transactions    = Feature{"transactions", 2, "transactional messages: prepare, then commit or roll back"}
	SharedGroups    = Feature{"shared-groups", 2, "group settings shared and max_members"}
	TagFilters      = Feature{"tag-filters", 2, "group setting tags: the broker skips messages with other tags"}
	GroupPause      = Feature{"group-pause", 2, "group setting paused: deliveries stop until the group is resumed"}
	TimerStore      = Feature{"timer-store", 2, "delayed messages wait on disk, once per partition"}
	Kafka           = Feature{"kafka", 2, "Kafka listener: its topic settings, groups and offsets"}
	SpreadTopics    = Feature{"spread-topics", 2, "routes: a topic's partitions are placed over several replica groups"}
	WriteFence      = Feature{"write-fence", 2, "backup --final: writes are refused until the fence is lifted"}

	MovedTopicIDs     = Feature{"moved-topic-ids", 3, "Kafka's topic ids and cluster id survive backup --final and restore"}
	KafkaRecords      = Feature{"kafka-records", 3, "Kafka batches keep their timestamp type, and headers above 64 KiB"}
	Compaction        = Feature{"compaction", 3, "topic setting compact: only the newest message of each key is kept"}
	DueTimes          = Feature{"due-times", 3, "messages that are published for one time are delivered in order"}
	SpreadDefinitions = Feature{"spread-definitions", 3, "the shares of a spread topic follow one definition"}
	WriteOnce         = Feature{"write-once", 3, "large runs of a busy partition are written to the disk only once"}
	KafkaTransactions = Feature{"kafka-transactions", 3, "Kafka transactions: transactional ids, open and aborted ranges"}
	KafkaMembers      = Feature{"kafka-members", 3, "Kafka groups keep their members when the leader changes"}
	AddedPartitions   = Feature{"added-partitions", 3, "topics update --partitions: a topic's partition count rises"}

	KeyOrder       = Feature{"key-order", 3, "group settings shared and ordered together: order per key"}
	MaxAge         = Feature{"max-age", 3, "group setting max_age_ms: the broker skips older messages"}
	ErrorTexts     = Feature{"error-texts", 3, "a consumer's reason for a failure is kept with the dead letter"}
	RedriveToGroup = Feature{"redrive-to-group", 3, "dlq redrive --only-this-group: other groups skip the message"}

	LogStart            = Feature{"log-start", 4, "a compacted partition has a start that only retention and purges move"}
	AbortedRanges       = Feature{"aborted-ranges", 4, "aborted Kafka transactions are limited only by disk space"}
	KafkaTransactionsV2 = Feature{"kafka-transactions-v2", 4, "Kafka's transaction.version 2: an epoch per transaction"}
	KafkaGroupTypes     = Feature{"kafka-group-types", 4, "Kafka's consumer protocol, share groups and group configs"}

	Import = Feature{"import", 5, "mortarmq import kafka: topics are copied from Kafka with every offset kept"}

	ImportedTimes = Feature{"imported-times", 6, "imported messages keep Kafka's LogAppendTime exactly"}

	KafkaHome = Feature{"kafka-home", 5, "mortarctl groups set-home: several replica groups form one Kafka cluster"}

	RetryNow = Feature{"retry-now", 5, "groups retry and groups dead-letter: a message's wait for its retry is ended"}

	SavedLeases = Feature{"saved-leases", 6, "with order per key, running jobs keep their keys through a restart"}

	SparseBatches = Feature{"sparse-batches", 6, "compacted and imported messages stay compressed together"}
	TimeIndex     = Feature{"time-index", 6, "producers' timestamps have a stored index"}

	PublishOnce = Feature{"publish-once", 6, "pub --dedup: a repeated message id is stored once"}
	Cancel      = Feature{"cancel", 6, "mortarmq cancel: no consumer group starts the message"}
	QueueLimits = Feature{"queue-limits", 6, "group settings max_in_flight and max_rate_per_minute"}

	OperatorMarks = Feature{"operator-marks", 6, "a dead letter says if an operator gave its message up"}

	KeyHash        = Feature{"key-hash", 7, "topic setting key_hash: clients hash keys as the topic says"}
	ImplicitGroups = Feature{"implicit-groups", 7, "a group that was created without settings can be declared later"}
	FenceIDs       = Feature{"fence-ids", 7, "a final backup's fence is told apart from a later one"}
	KafkaStarts    = Feature{"kafka-starts", 7, "a Kafka group's lag before its first commit survives a restart"}

	KeylessIDs  = Feature{"keyless-ids", 7, "ids of messages without a key do not delay adding partitions"}
	KafkaChecks = Feature{"kafka-checks", 7, "new topics refuse the timestamps and missing keys that Kafka refuses"}
)

// All returns the features above Base, ordered by level.
func All() []Feature {
	return []Feature{
		IDReuse, GroupHandover, GroupIdleExpiry, Batches, KeyIndex, Transactions, SharedGroups, TagFilters, GroupPause, TimerStore, Kafka,
		SpreadTopics, WriteFence, MovedTopicIDs, KafkaRecords, DueTimes, SpreadDefinitions, KafkaTransactions,
		KafkaMembers, AddedPartitions, Compaction, WriteOnce,
		KeyOrder, MaxAge, ErrorTexts, RedriveToGroup,
		LogStart, AbortedRanges, KafkaTransactionsV2, KafkaGroupTypes,
		Import, KafkaHome, RetryNow,
		SavedLeases, ImportedTimes, SparseBatches, TimeIndex, PublishOnce, Cancel, QueueLimits, OperatorMarks,
		KeyHash, ImplicitGroups, FenceIDs, KafkaStarts, KeylessIDs, KafkaChecks,
	}
}

// Require returns nil if f is available at level l. Otherwise the error names the command that enables f and wraps
// protocol.CodeFeatureNotEnabled.
func (l Level) Require(f Feature) error {
	if l >= f.Level {
		return nil
	}
	return fmt.Errorf("%s needs feature level %d, but the data is at level %d: upgrade every node, then run \"mortarmq cluster finalize\": %w",
		f.Name, f.Level, l, protocol.CodeFeatureNotEnabled)
}
