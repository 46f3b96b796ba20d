package stat

import (
	"cmp"
	"slices"
)

// StallReason says why a consumer group is not moving.
type StallReason string

// The reasons. StallCauses explains each.
const (
	StallPaused      StallReason = "paused"
	StallUnconfirmed StallReason = "unconfirmed"
	StallReadOnly    StallReason = "read_only"
	StallNoMembers   StallReason = "no_members"
	StallUnreadable  StallReason = "unreadable"
	StallStuckKey    StallReason = "stuck_key"
	StallDeadLetters StallReason = "dead_letters"
	StallOpenLimit   StallReason = "open_limit"
	StallRebalancing StallReason = "rebalancing"
	StallNoCredit    StallReason = "no_credit"
	StallTransaction StallReason = "open_transaction"
	StallDelayed     StallReason = "delayed"
	StallRetries     StallReason = "retries"
	StallInFlight    StallReason = "in_flight"
)

// StallCause is a reason with its text for people.
type StallCause struct {
	Reason         StallReason
	Detail, Remedy string
}

// StallCauses has every reason. A group whose partitions have several reports the first.
var StallCauses = []StallCause{
	{StallPaused, "the group is paused", "Resume the group."},
	{StallUnconfirmed, "the spread topic's settings are not confirmed yet", "Check that the controller is running."},
	{StallReadOnly, "the broker cannot record deliveries", "Check the cluster's health."},
	{StallNoMembers, "no consumer is connected", "Start a consumer, or delete the group if nobody needs it."},
	{StallUnreadable, "a partition cannot be read", "The broker's log names the files."},
	{StallStuckKey, "a key is stuck on an unfinished message",
		"Fix the handler and retry that message now, or dead-letter it."},
	{StallDeadLetters, "failed messages cannot be written to the dead-letter topic",
		"Check the free disk space and the broker's log."},
	{StallOpenLimit, "too many messages are unacknowledged or await a retry",
		"Fix the handler and retry the waiting messages now, or shorten the retry delays."},
	{StallRebalancing, "partitions are moving between members", "Look for a member that hangs or keeps restarting."},
	{StallNoCredit, "the members have no credit: they are busy, or do not ask for messages",
		"Look for a handler that hangs, or add consumers."},
	{StallTransaction, "a Kafka transaction is open", "Commit or abort the transaction, or wait for its timeout."},
	{StallDelayed, "delayed messages hold back later ones", "Give delayed messages a topic of their own."},
	{StallRetries, "failed messages await their next attempt",
		"List the retries to see their errors. Once the handler is fixed, retry them now."},
	{StallInFlight, "the members have not acknowledged what they hold",
		"That is normal for long jobs. Otherwise look for a handler that hangs."},
}

func (r StallReason) rank() int {
	return slices.IndexFunc(StallCauses, func(c StallCause) bool { return c.Reason == r })
}

// WholeGroup reports whether the reason applies to all partitions alike.
func (r StallReason) WholeGroup() bool {
	return r == StallPaused || r == StallUnconfirmed || r == StallReadOnly || r == StallNoMembers
}

// Stall says why a group, or one of its partitions, is not moving. It names a message only by its position, because
// those who may describe a group may not always read its keys.
type Stall struct {
	Reason     StallReason `json:"reason"`
	Detail     string      `json:"detail,omitempty" doc:"The reason, for people. Absent in a partition"`
	Remedy     string      `json:"remedy,omitempty" doc:"What to do, for people. Absent in a partition"`
	Messages   uint64      `json:"messages" doc:"The unfinished messages in the partitions that have this reason"`
	Partitions int         `json:"partitions" doc:"How many partitions have this reason"`
	Partition  int         `json:"partition" doc:"The first of those partitions"`
	Sequence   uint64      `json:"sequence,omitempty" doc:"The message that this partition waits for, if there is one"`
	Failures   int         `json:"failures,omitempty" doc:"That message's failed attempts"`
	RetryInMs  int64       `json:"retry_in_ms,omitempty" doc:"The time until that message's next attempt"`
}

// Add combines the stalls of two sets of partitions. The zero Stall stands for none.
func (s *Stall) Add(o Stall) {
	switch {
	case o.Reason == "":
	case s.Reason == o.Reason:
		s.Messages, s.Partitions = s.Messages+o.Messages, s.Partitions+o.Partitions
	case s.Reason == "" || o.Reason.rank() < s.Reason.rank():
		*s = o
	}
}

// Explained returns a copy with Detail and Remedy, or nil for the zero Stall.
func (s Stall) Explained() *Stall {
	if s.Reason == "" {
		return nil
	}
	if i := s.Reason.rank(); i >= 0 {
		s.Detail, s.Remedy = StallCauses[i].Detail, StallCauses[i].Remedy
	}
	s.Detail = cmp.Or(s.Detail, string(s.Reason)) // a newer broker may know more reasons
	return &s
}

// StallIn returns why the group is not moving in one partition, or nil.
func (g *Group) StallIn(partition int) *Stall {
	for _, p := range g.Partitions {
		if p.Partition == partition && p.Stall != nil {
			return p.Stall.Explained()
		}
	}
	if g.Stall != nil && g.Stall.Reason.WholeGroup() {
		return g.Stall
	}
	return nil
}
