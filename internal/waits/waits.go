// Package waits names the ways in which a broker holds or refuses messages. The engine and the listeners report them in
// these terms, for "mortarmq latency".
package waits

import "time"

// Kind says what holds or refuses messages. The values are part of the HTTP API. Those that keep stored messages from
// a group are in stat.Causes.
type Kind string

// These refuse publishes.
const (
	DiskFull         Kind = "disk_full"
	Fenced           Kind = "fenced"
	Importing        Kind = "importing"
	ReadOnly         Kind = "read_only"
	Backpressure     Kind = "backpressure"
	TransactionLimit Kind = "transaction_limit"
	DedupLimit       Kind = "dedup_limit"
)

// These concern a user or a whole node.
const (
	PublishQuota       Kind = "publish_quota"
	ConsumeQuota       Kind = "consume_quota"
	Memory             Kind = "memory"
	ConnectionLimit    Kind = "connection_limit"
	Handshakes         Kind = "handshakes"
	EventLoop          Kind = "event_loop"
	PendingTransaction Kind = "pending_transaction"
)

// Subject identifies a wait. The names that do not apply to its kind are empty.
type Subject struct {
	Kind   Kind   `json:"kind" doc:"What holds or refuses messages. Later releases may add kinds"`
	Reason string `json:"reason,omitempty" doc:"The same cause as a group's stall names it, if it can be one"`
	Topic  string `json:"topic,omitempty" doc:"The topic; absent if the wait can concern any"`
	Group  string `json:"group,omitempty" doc:"The consumer group"`
	User   string `json:"user,omitempty" doc:"The user whose quota, transaction or client it is"`
	Name   string `json:"name,omitempty" doc:"The transactional id, memory budget, listener, event loop or client"`
}

// WaitCount counts the waits or refusals of a subject since the process started.
type WaitCount struct {
	Subject
	Count  uint64 `json:"count" doc:"The times that a client had to wait or was refused"`
	Active bool   `json:"active,omitempty" doc:"Whether a client is known to wait now"`
}

// Held describes messages of one partition that wait at some moment.
type Held struct {
	Subject
	Partition int
	// Member is set in a broadcast group, whose members each have their own position.
	Member   uint64
	Messages uint64
	// Oldest is the first sequence that has waited since its commit, or 0. Newest is the partition's last sequence.
	Oldest, Newest uint64
	// Overdue is the longest wait among the messages whose due time is known.
	Overdue time.Duration
	// Age is the group's lag or the transaction's age, or 0 if that is unknown.
	Age time.Duration
}

// MaxHeld is the most entries of a Sample.
const MaxHeld = 20_000

// Sample lists the messages that wait at one moment.
type Sample struct {
	Held []Held
	// Truncated is set if entries beyond MaxHeld were left out.
	Truncated bool
	// RefusedIDs counts the messages that this leader has refused because its table of ids was full.
	RefusedIDs uint64
	// Cost is the work that the sample took, in cursors examined or their equivalent.
	Cost int
}

// Add appends h, unless the sample is full.
func (s *Sample) Add(h Held) {
	if len(s.Held) == MaxHeld {
		s.Truncated = true
		return
	}
	s.Held = append(s.Held, h)
}
