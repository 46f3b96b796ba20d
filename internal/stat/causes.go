package stat

import (
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/internal/waits"
)

// LateAfter is the time lag from which a group's cause is reported even if the group may be moving. It exceeds the
// default commit intervals of Kafka's consumers (5 s), Streams (30 s) and Connect (60 s).
const LateAfter = 65 * time.Second

// Cause is something that keeps due messages from a group. Its two names together identify it.
type Cause struct {
	// Stall is its name in a group's statistics. It is empty if the cause is never reported as a stall.
	Stall StallReason
	// Wait is its name in a latency report.
	Wait           waits.Kind
	Detail, Remedy string
}

// Causes has every cause and StallReasons each of their stall names, in the order of the declarations below.
var (
	Causes       []*Cause
	StallReasons []StallReason
)

func newCause(stall StallReason, wait waits.Kind, detail, remedy string) *Cause {
	c := &Cause{stall, wait, detail, remedy}
	Causes = append(Causes, c)
	if stall != "" && !slices.Contains(StallReasons, stall) {
		StallReasons = append(StallReasons, stall)
	}
	return c
}

const limitRemedy = "Raise the limit with 'mortarmq groups update', unless the wait is intended."

// The causes. A group whose partitions have several reports the first.
var (
	CausePaused      = newCause("paused", "paused", "the group is paused", "Run 'mortarmq groups resume'.")
	CauseUnconfirmed = newCause("unconfirmed", "unconfirmed",
		"the spread topic's settings are not confirmed yet", "Check that the controller is running.")
	CauseReadOnly = newCause("read_only", "frozen", "the broker is read-only or fenced",
		"Check 'mortarmq cluster status' and the broker's log.")
	CauseNoMembers = newCause("no_members", "no_members", "no consumer is connected",
		"Start a consumer, or find out why yours exits or hangs. Delete the group if nobody needs it.")
	CauseUnreadable = newCause("unreadable", "unreadable", "a partition cannot be read",
		"The broker's log names the files.")
	CauseStuckKey = newCause("stuck_key", "order", "a key is stuck on an unfinished message",
		"Fix the handler and retry that message now, or dead-letter it. 'mortarmq groups describe' names it.")
	CauseDeadLetters = newCause("dead_letters", "dead_letters",
		"failed messages cannot be written to the dead-letter topic", "Check the free disk space and the broker's log.")
	CauseOpenLimit = newCause("open_limit", "open_limit", "too many messages are unacknowledged or await a retry",
		"Fix the handler and retry the waiting messages now, or shorten the retry delays.")
	CauseRebalancing = newCause("rebalancing", "rebalancing", "work is moving between members",
		"Look for a member that hangs or keeps restarting.")
	CauseConnection = newCause("connection", "connection", "a consumer's connection takes no more",
		"Check that the consumer reads, and check its token, its quota, its bandwidth and the broker's memory.")
	CauseConsumers = newCause("no_credit", "consumers", "the consumers are busy, or do not ask for more",
		"Look for a consumer that has stopped, hangs or is slow. "+
			"Otherwise raise the concurrency or a native consumer's credit, or add consumers and, if they would be spares, partitions.")
	CauseTransaction = newCause("open_transaction", "open_transaction", "a Kafka transaction is open",
		"Make its producer commit or abort it, or wait for its timeout. Kafka consumers wait only with read_committed.")
	CauseDelayed = newCause("delayed", "delayed", "delayed messages hold back later ones",
		"Give delayed messages a topic of their own.")
	CauseRetries = newCause("retries", "order", "failed messages await their next attempt",
		"List the retries to see their errors. Once the handler is fixed, retry them now.")
	CauseOrder = newCause("in_flight", "order", "an earlier message of the same key or partition is unfinished",
		"Look for a handler that hangs or is slow, or use more keys or partitions.")
	CauseUnacknowledged = newCause("in_flight", "unacknowledged",
		"the consumers have not acknowledged what they hold",
		"That is normal for long jobs. Otherwise look for a handler that hangs or is slow, or raise the concurrency.")
	CauseMaxInFlight = newCause("", "max_in_flight", "the group is at its --max-in-flight", limitRemedy)
	CauseMaxRate     = newCause("", "max_rate", "the group is at its --max-rate", limitRemedy)
	CauseBacklog     = newCause("", "backlog", "the broker is still reading and sending a backlog",
		"If the lag does not fall, check the disk with iostat -x 1, and take a profile.")
)

// FindCause returns the cause with the given names, or nil. Earlier releases report only one of them. If several causes
// share that name, the last is the most general.
func FindCause(stall StallReason, wait waits.Kind) *Cause {
	for _, c := range slices.Backward(Causes) {
		if (c.Stall == stall || stall == "") && (c.Wait == wait || wait == "") {
			return c
		}
	}
	return nil
}

// Subject identifies a group's wait for this cause.
func (c *Cause) Subject(topic, group string) waits.Subject {
	return waits.Subject{Kind: c.Wait, Reason: string(c.Stall), Topic: topic, Group: group}
}
