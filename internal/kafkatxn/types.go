// Package kafkatxn is the coordinator of Kafka transactions, as a state machine without I/O, clock or locks.
//
// It keeps one row of a replicated table per transactional id. The row has the producer that holds the id, the outcome
// of its last transaction, and the group offsets that its open transaction has staged. The broker, which implements
// Host, keeps a Range for each partition of a transaction. One write of the row commits or aborts a transaction, and
// the ranges are closed afterwards. After a failover, the new leader closes the remaining ranges of decided
// transactions, and lets undecided transactions continue.
//
// An id has at most one change in progress, which takes effect in memory when it is stored. Until then other requests
// for the id get Busy.
package kafkatxn

import (
	"math"
	"time"
)

// Limits. docs/reference/limits.md lists them.
const (
	// MaxIDBytes bounds a transactional id.
	MaxIDBytes = 512
	// MaxIDs bounds the number of transactional ids. At the limit, a new id evicts the one that has been idle for
	// longest.
	MaxIDs = 100_000
	// IDRetention is how long an id is kept without a transaction.
	IDRetention = 7 * 24 * time.Hour
	// MaxTimeout bounds the timeout that a producer asks for.
	MaxTimeout = 24 * time.Hour
	// MaxPartitions bounds the partitions of a transaction, so that one write can close them.
	MaxPartitions = 1 << 14
	// MaxStagedBytes bounds the size of the offsets that one transaction has staged, and MaxTotalStagedBytes the size
	// for all transactions together.
	MaxStagedBytes      = 1 << 20
	MaxTotalStagedBytes = 32 << 20
)

// Code is the result of a request. The values are Kafka's error codes.
type Code int16

// The results.
const (
	OK              Code = 0
	UnknownTopic    Code = 3  // UNKNOWN_TOPIC_OR_PARTITION
	Unavailable     Code = 15 // COORDINATOR_NOT_AVAILABLE: a write was refused, and the request may be repeated
	OffsetsTooLarge Code = 28 // INVALID_COMMIT_OFFSET_SIZE
	InvalidRequest  Code = 42 // INVALID_REQUEST
	OverLimit       Code = 44 // POLICY_VIOLATION
	InvalidState    Code = 48 // INVALID_TXN_STATE
	UnknownProducer Code = 49 // INVALID_PRODUCER_ID_MAPPING
	InvalidTimeout  Code = 50 // INVALID_TRANSACTION_TIMEOUT
	Busy            Code = 51 // CONCURRENT_TRANSACTIONS: see Machine.WhenIdle
	NotOwner        Code = 53 // TRANSACTIONAL_ID_AUTHORIZATION_FAILED
	Fenced          Code = 90 // PRODUCER_FENCED
)

// Producer is one instance of a transactional producer.
type Producer struct {
	ID    int64
	Epoch int16
}

// NoProducer is what a producer sends before it has been given an id.
var NoProducer = Producer{-1, -1}

// fencingEpoch is the highest epoch. It is never given to a producer, so that any producer can be fenced by raising
// its epoch, without a new producer id.
const fencingEpoch = math.MaxInt16

// successor returns p with its next epoch. If p is NoProducer or has no epochs left, it returns epoch 0 of the producer
// id freshID.
func (p Producer) successor(freshID int64) Producer {
	if p == NoProducer || p.Epoch >= fencingEpoch-1 {
		return Producer{ID: freshID}
	}
	return Producer{p.ID, p.Epoch + 1}
}

// Caller is the origin of a request.
type Caller struct {
	// ID is the transactional id.
	ID       string
	Producer Producer
	// User becomes the owner of an id that has none. It is empty without authentication.
	User string
	// Admin lets the caller use the ids of other users.
	Admin bool
	// Users is used to check that an id's owner still has the right to it. If it is nil, every owner does.
	Users Users
	// Begins lets Stage begin a transaction if none is open, as version 2 of Kafka's transaction protocol
	// does.
	Begins bool
}

// State is the state of an id's latest transaction. Its numeric values are part of the stored format.
type State uint8

// The states. Only the first three are stored.
const (
	Empty State = iota
	CompleteCommit
	CompleteAbort
	Ongoing
	PrepareCommit
	PrepareAbort
)

var stateNames = [...]string{"Empty", "CompleteCommit", "CompleteAbort", "Ongoing", "PrepareCommit", "PrepareAbort"}

// String returns Kafka's name of the state.
func (s State) String() string { return stateNames[s] }
