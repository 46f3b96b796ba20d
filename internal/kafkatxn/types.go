// Package kafkatxn is the coordinator of Kafka transactions, as a state machine without I/O, clock or locks.
//
// It keeps one row per transactional id: the producer that holds the id, the outcome of its last transaction and the
// group offsets that the open one has staged. The broker, behind Host, keeps a range for each partition of a
// transaction. One write of the row decides a transaction, and its ranges are closed afterwards. A new leader finishes
// that, and lets undecided transactions continue.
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
	// MaxIDs bounds the ids. A new one beyond it evicts the one that has been without a transaction for longest.
	MaxIDs = 100_000
	// IDRetention is how long an id is kept without a transaction.
	IDRetention = 7 * 24 * time.Hour
	// MaxTimeout bounds the timeout that a producer asks for.
	MaxTimeout = 24 * time.Hour
	// MaxPartitions bounds the partitions of a transaction, so that one write can close them.
	MaxPartitions = 1 << 14
	// MaxStagedBytes bounds the offsets of one transaction, and MaxTotalStagedBytes those of all.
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

// lastEpoch is never given to a producer, so that every producer can be fenced without a new producer id.
const lastEpoch = math.MaxInt16

// successor returns the next epoch of p, or else the first of a fresh producer id.
func (p Producer) successor(freshID int64) Producer {
	if p == NoProducer || p.Epoch >= lastEpoch-1 {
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
	// Begins lets Stage begin a transaction, as in version 2 of the protocol.
	Begins bool
}

// State is the state of an id's latest transaction. The values are stored.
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
