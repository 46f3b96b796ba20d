package diagnosis

import (
	"cmp"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/internal/waits"
)

// waitRank orders the waits of a report.
type waitRank int

const (
	rankNode waitRank = iota
	rankGroup
	// rankStopped is for groups that may have been stopped on purpose.
	rankStopped
)

// minClientTime is how long a client may take for its own work before that counts as a wait.
const minClientTime = time.Second

// waitRule says how a kind of wait is reported.
type waitRule struct {
	rank waitRank
	// describe returns the summary, which includes reason.
	describe       func(w *Wait, reason string) string
	reason, remedy string
	// minWait replaces a shorter target.
	minWait time.Duration
}

func heldRule(reason, remedy string) waitRule {
	return waitRule{rank: rankGroup, describe: describeHeld, reason: reason, remedy: remedy}
}

func stoppedRule(reason, remedy string) waitRule {
	return waitRule{rank: rankStopped, describe: describeHeld, reason: reason, remedy: remedy}
}

func clientRule(reason, remedy string) waitRule {
	return waitRule{rank: rankGroup, describe: describeHeld, reason: reason, remedy: remedy, minWait: minClientTime}
}

func refusalRule(reason, remedy string) waitRule {
	return waitRule{rank: rankNode, describe: describeRefusals, reason: reason, remedy: remedy}
}

func limitRule(reason, remedy string) waitRule {
	return waitRule{rank: rankNode, describe: describeLimit, reason: reason, remedy: remedy}
}

const (
	groupLimitRemedy = "Raise the limit with 'mortarmq groups update', unless the wait is intended."
	quotaRemedy      = "Raise the quota in the auth_file, unless the wait is intended."
	healthRemedy     = "Check 'mortarmq cluster status' and the broker's log."
)

var waitRules = map[waits.Kind]waitRule{
	waits.Consumers: heldRule("the consumers are busy, or do not ask for more",
		"Look for a slow handler, raise the concurrency or credit, or add consumers and, if they would be spares, partitions."),
	waits.Unacknowledged: clientRule("the consumers have them, and have not acknowledged them",
		"Unless each message takes that long, raise the consumers' concurrency, or look for a slow handler."),
	waits.NoMembers: stoppedRule("no consumer is connected", "Start a consumer, or delete the group if it is unused."),
	waits.Paused:    stoppedRule("the group is paused", "Run 'mortarmq groups resume'."),
	waits.Unconfirmed: heldRule("the spread topic's settings are not confirmed",
		"Check that the controller is running."),
	waits.Rebalancing: heldRule("work is moving between members", "Look for a member that hangs or keeps restarting."),
	waits.MaxInFlight: heldRule("the group is at its --max-in-flight", groupLimitRemedy),
	waits.MaxRate:     heldRule("the group is at its --max-rate", groupLimitRemedy),
	waits.Order: heldRule("an earlier message of their key or partition is unfinished",
		"Look for a failing message with 'mortarmq groups describe', or use more keys or partitions."),
	waits.OpenLimit: heldRule("too many others are unacknowledged or await a retry",
		"Fix the handler and retry the waiting messages now, or shorten the retry delays."),
	waits.Delayed: heldRule("delayed messages are ahead of them", "Give delayed messages a topic of their own."),
	waits.DeadLetters: heldRule("an earlier message cannot be written to the dead-letter topic",
		"Check the free disk space and the broker's log."),
	waits.Connection: heldRule("a consumer's connection takes no more",
		"Unless a quota or a budget is named too, check that the consumer reads, its token, and its bandwidth."),
	waits.Unreadable: heldRule("a partition cannot be read", "The broker's log names the files."),
	waits.Frozen:     heldRule("the broker is read-only or fenced", healthRemedy),
	waits.Backlog: heldRule("the broker is still reading and sending a backlog",
		"If the lag does not fall, check the disk with iostat -x 1, and take a profile."),
	waits.OpenTransaction: heldRule("they are in or after an open Kafka transaction",
		"Make its producer commit sooner, or wait for its timeout. Kafka consumers wait only with read_committed."),
	waits.PendingTransaction: clientRule("their transactions are prepared and not committed",
		"'mortarmq tx list' shows them. Check their producers."),

	waits.DiskFull: refusalRule("a disk is full", "Free space, or shorten a topic's retention."),
	waits.Fenced: refusalRule("a final backup has fenced writes",
		"Use the restored broker, or run 'mortarmq backup unfence'."),
	waits.Importing:    refusalRule("their topic is being imported", "Run 'mortarmq import kafka finish'."),
	waits.ReadOnly:     refusalRule("it has no quorum, its lease has expired, or its storage has failed", healthRemedy),
	waits.Backpressure: refusalRule("too many were in flight", "Publish in batches or at a lower rate."),
	waits.TransactionLimit: refusalRule("too many transactions are pending",
		"Commit or roll back those that 'mortarmq tx list' shows."),
	waits.DedupLimit: refusalRule("its table of message ids is full", "Use a shorter --dedup."),

	waits.PublishQuota: limitRule("the publish_bytes_per_second quota of user", quotaRemedy),
	waits.ConsumeQuota: limitRule("the consume_bytes_per_second quota of user", quotaRemedy),
	waits.Memory: limitRule("the memory budget",
		"The console's Memory page names who holds it. Slow that client down, or give the broker more memory."),
	waits.ConnectionLimit: limitRule("the connection limit of the listener",
		"Reuse connections, or raise the broker's limit on open files or memory."),
	waits.Handshakes: limitRule("its limit on concurrent TLS handshakes", "Reuse connections, or add CPUs."),
	waits.EventLoop: {rank: rankNode, describe: describeEventLoop,
		remedy: "Unless the node lacks CPU time, raise event_loops, use more connections, and publish in batches."},
}

func ruleOf(kind waits.Kind) waitRule {
	if rule, ok := waitRules[kind]; ok {
		return rule
	}
	return limitRule(string(kind), "Ask the node with the newest release, which can explain this wait.")
}

func compareRanks(a, b waits.Kind) int { return cmp.Compare(ruleOf(a).rank, ruleOf(b).rank) }

func describeHeld(w *Wait, reason string) string {
	s := "Messages of some topic"
	if w.Topic != "" {
		s = fmt.Sprintf("Messages of topic %q", w.Topic)
	}
	if w.Group != "" {
		s += fmt.Sprintf(" for group %q", w.Group)
	}
	s += fmt.Sprintf(" waited at least %s (%d waiting): %s", millisecondsText(w.WaitedMs), w.Count, reason)
	if w.Name != "" {
		s += fmt.Sprintf(", %q", w.Name)
	}
	switch {
	case w.AgeMs <= w.WaitedMs:
		return s + "."
	case w.Kind == waits.OpenTransaction:
		return fmt.Sprintf("%s. It had been open for %s.", s, millisecondsText(w.AgeMs))
	}
	return fmt.Sprintf("%s. The group's time lag was %s.", s, millisecondsText(w.AgeMs))
}

func describeRefusals(w *Wait, reason string) string {
	return fmt.Sprintf("Node %d refused publishes %s: %s.", w.NodeID, timesText(w.Count), reason)
}

func describeLimit(w *Wait, limit string) string {
	if name := cmp.Or(w.User, w.Name); name != "" {
		limit += fmt.Sprintf(" %q", name)
	}
	return fmt.Sprintf("Node %d made clients wait or retry %s, at %s.", w.NodeID, timesText(w.Count), limit)
}

func describeEventLoop(w *Wait, _ string) string {
	return fmt.Sprintf("Event loop %s of node %d is full or lacks CPU time: requests waited unread for about %s.",
		w.Name, w.NodeID, millisecondsText(w.WaitedMs))
}

func timesText(n uint64) string {
	if n == 1 {
		return "once"
	}
	return fmt.Sprintf("%d times", n)
}

func millisecondsText(ms float64) string {
	switch d := time.Duration(ms * float64(time.Millisecond)); {
	case d < time.Second:
		return text(d)
	case d < time.Minute:
		return fmt.Sprintf("%.1f s", d.Seconds())
	default:
		return d.Round(time.Second).String()
	}
}
