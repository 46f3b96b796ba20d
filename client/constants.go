package client

import "github.com/mortarmq/mortarmq/protocol"

// Durability says how safely a message is stored before the broker acknowledges it.
type Durability = protocol.Durability

// The durability levels.
const (
	DurabilityTopic  = protocol.DurabilityTopic  // the topic's setting, by default DurabilityQuorum
	DurabilityMemory = protocol.DurabilityMemory // in the leader's memory; a crash can lose it
	DurabilityLocal  = protocol.DurabilityLocal  // on the leader's disk; a failover can lose it
	DurabilityQuorum = protocol.DurabilityQuorum // on the disks of a majority of the nodes
)

// StartPolicy says where a new consumer group starts. An existing group resumes from its position.
type StartPolicy = protocol.StartPolicy

// The start policies.
const (
	StartEarliest = protocol.StartEarliest // at the oldest message
	StartLatest   = protocol.StartLatest   // after the newest message
)

// NackReason says what happens to a message that has failed.
type NackReason = protocol.NackReason

// The reasons for Message.Nack.
const (
	NackRetryLater = protocol.NackRetryLater // retry after the group's delay
	NackRetryNow   = protocol.NackRetryNow   // retry at once
	NackReject     = protocol.NackReject     // move to the group's dead-letter topic
)

// The values of TraceState. Those from TraceAcknowledged on are final, unless the group is reset.
const (
	TraceWaiting       = protocol.TraceWaiting       // it can be delivered
	TraceDelayed       = protocol.TraceDelayed       // its delay has not expired
	TraceInFlight      = protocol.TraceInFlight      // a member holds its lease
	TraceRetrying      = protocol.TraceRetrying      // an attempt has failed and another will follow
	TraceDeadLettering = protocol.TraceDeadLettering // it is being moved to the dead-letter topic
	TraceAcknowledged  = protocol.TraceAcknowledged  // a member has acknowledged it
	TraceDeadLettered  = protocol.TraceDeadLettered  // it is in the dead-letter topic
	TraceDropped       = protocol.TraceDropped       // it failed without a dead letter, or retention removed it first
	TraceFiltered      = protocol.TraceFiltered      // skipped by tag or age, or redriven for another group
	TraceSkipped       = protocol.TraceSkipped       // the group started after it, or was reset past it
	TraceFinished      = protocol.TraceFinished      // it will not be delivered again; the broker no longer knows why
	TraceCompacted     = protocol.TraceCompacted     // a later message with its key has replaced it
	TraceAborted       = protocol.TraceAborted       // its transaction was aborted
	TraceCancelled     = protocol.TraceCancelled     // Cancel has withdrawn it
)

// The limits of a Record.
const (
	MaxKeyLen   = protocol.MaxKeyLen   // 255 bytes
	MaxValueLen = protocol.MaxValueLen // 16,776,192 bytes, including the properties
)

// DeadLetterTopic returns the name of a consumer group's dead-letter topic, such as "$dlq.billing".
func DeadLetterTopic(group string) string { return deadLetterPrefix + group }
