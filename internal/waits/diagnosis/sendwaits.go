package diagnosis

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/internal/waits"
	"github.com/mortarmq/mortarmq/internal/waits/sendwait"
)

// sendRule explains why a listener has not sent messages that were ready.
type sendRule struct{ reason, remedy string }

var sendRules = map[waits.Kind]sendRule{
	sendwait.Batching.Kind(): {"the response waited for more messages",
		"Have the consumer ask for fewer messages at a time, unless the wait is intended."},
	sendwait.Connection.Kind(): {"its connection was slow to take more",
		"Unless the node lacks CPU time, check that the client keeps reading, and the bandwidth of its link."},
	sendwait.Quota.Kind(): {"its user was over the consume_bytes_per_second quota", quotaRemedy},
	sendwait.Memory.Kind(): {"the memory budget for responses was full",
		waitRules[waits.Memory].remedy},
	sendwait.Acknowledgements.Kind(): {"the response waited for the commit of the same request's acknowledgements",
		"Those take as long as a publish, so look for a slow disk or follower."},
	sendwait.FollowerLag.Kind(): {"this follower was behind the consumer in another partition",
		"Check the follower's lag with 'mortarmq cluster status'."},
}

// sendInterval has the waits of messages that a node's listeners had ready to send.
type sendInterval struct {
	// messages has those that belong in the report's delivery percentiles.
	messages stat.Distribution
	// slow has the subjects that waited longer than the target, the longest first.
	slow []Wait
}

// addSendWaits sets the waits between two readings.
func (v *interval) addSendWaits(before, after []sendwait.SendCount) {
	type key struct {
		waits.Subject
		setting string
	}
	earlier := make(map[key]*sendwait.SendCount, len(before))
	for i, c := range before {
		earlier[key{c.Subject, c.Setting}] = &before[i]
	}
	for _, c := range after {
		if was := earlier[key{c.Subject, c.Setting}]; was != nil {
			c.Ended = since(c.Ended, was.Ended)
			if c.Sightings == was.Sightings {
				c.UnsentUs, c.UnsentCount = 0, 0
			}
		}
		if c.Topic != "" {
			v.sends.messages = v.sends.messages.Plus(c.Ended)
		}
		if waited := leastLongestWait(&c); waited > v.target || c.Ended.Quantile(0.99) > v.target {
			v.sends.slow = append(v.sends.slow, describeSendWait(&c, v.nodeID, waited))
		}
	}
	slices.SortFunc(v.sends.slow, compareSendWaits)
}

func compareSendWaits(a, b Wait) int {
	return cmp.Or(cmp.Compare(b.WaitedMs, a.WaitedMs), cmp.Compare(a.Summary, b.Summary))
}

// leastLongestWait returns a lower bound of the longest wait.
func leastLongestWait(c *sendwait.SendCount) time.Duration {
	longest := micros(c.UnsentUs)
	for i, n := range c.Ended.Counts[1:] {
		if n > 0 {
			longest = max(longest, stat.Bound(i))
		}
	}
	return longest
}

func describeSendWait(c *sendwait.SendCount, nodeID int, waited time.Duration) Wait {
	w := Wait{
		Subject: c.Subject, Setting: c.Setting, NodeID: nodeID, Count: cmp.Or(c.Ended.Count(), c.UnsentCount),
		WaitedMs: milliseconds(waited),
	}
	rule, known := sendRules[c.Kind]
	if !known {
		rule = sendRule{string(c.Kind), "Ask the node with the newest release, which can explain this wait."}
	}
	if c.Setting != "" {
		rule = sendRule{"it asks for batches with " + c.Setting,
			"Lower that in the consumer, unless the wait is intended."}
	}
	what, client, median := "Output", "a client", ""
	if c.Topic != "" {
		what = fmt.Sprintf("Messages of topic %q", c.Topic)
	}
	if c.Name != "" {
		client = fmt.Sprintf("client %q", c.Name)
	}
	if c.Ended.Count() > 1 {
		median = fmt.Sprintf(" (median %s)", millisecondsText(milliseconds(c.Ended.Quantile(0.5))))
	}
	w.Summary = fmt.Sprintf("%s waited up to %s%s on node %d to be sent to %s: %s.",
		what, millisecondsText(milliseconds(c.Longest())), median, nodeID, client, rule.reason)
	w.Remedy = rule.remedy
	return w
}

// slowSends returns the slow waits of all nodes' listeners, the longest first.
func (e *evidence) slowSends() (list []Wait) {
	for _, v := range e.nodes {
		list = append(list, v.sends.slow...)
	}
	slices.SortFunc(list, compareSendWaits)
	return list
}

// deliveriesUntilWritten returns the deliveries of all nodes, with the time that they waited in listeners.
//
// The engine has already counted those messages, up to their delivery to the listener, which may be on another node.
// So each wait replaces one of the quickest deliveries. A slower one stays, since it has a cause of its own.
func (e *evidence) deliveriesUntilWritten() stat.Distribution {
	var waited stat.Distribution
	for _, v := range e.nodes {
		waited = waited.Plus(v.sends.messages)
	}
	rest := e.deliveries()
	for bucket, unmatched := range waited.Counts {
		for quicker := range bucket + 1 {
			n := min(unmatched, rest.Counts[quicker])
			rest.Counts[quicker] -= n
			unmatched -= n
		}
	}
	return rest.Plus(waited)
}

// findSendWait explains deliveries that are slow only because they waited in a listener. The broker has no fault then,
// so the cause is none.
func (e *evidence) findSendWait() *finding {
	slow := e.slowSends()
	i := slices.IndexFunc(slow, func(w Wait) bool { return w.Topic != "" })
	if i < 0 || e.deliveriesUntilWritten().Quantile(0.99) <= e.target {
		return nil
	}
	return &finding{cause: CauseNone, remedy: slow[i].Remedy, summary: fmt.Sprintf(
		"The broker had messages ready within %s, and then held them. %s", text(e.target), slow[i].Summary)}
}
