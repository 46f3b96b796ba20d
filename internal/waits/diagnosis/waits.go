package diagnosis

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/internal/waits"
	"github.com/mortarmq/mortarmq/internal/waits/sendwait"
)

const (
	// maxHeldPerReading is the number of subjects in WaitCounters.Held, and maxWaits that in a report.
	maxHeldPerReading = 200
	maxWaits          = 20
	// maxLeadingSendWaits is how many waits in listeners come before the others.
	maxLeadingSendWaits = 3
	// minSamples is how many samples it takes to see a wait.
	minSamples = 2
	// minProbes is how many probes of an event loop give a median that one stall does not decide.
	minProbes = 4
)

// WaitCounters is what a node knows of the waits that no latency histogram shows.
type WaitCounters struct {
	Samples    uint64               `json:"samples" doc:"The complete samples of the groups, taken while watch_ms ran"`
	Held       []HeldMessages       `json:"held,omitempty" doc:"With waits_since_us: up to 200 waits since then"`
	Counts     []waits.WaitCount    `json:"counts,omitempty" doc:"Refusals, and waits for quotas and budgets"`
	EventLoops []stat.Distribution  `json:"event_loops,omitempty" doc:"For each event loop: how long probes waited"`
	Sends      []sendwait.SendCount `json:"sends,omitempty" doc:"Waits to be written to a socket, while watch_ms ran"`
}

// HeldMessages is the longest wait of a subject's messages.
type HeldMessages struct {
	waits.Subject
	Messages uint64 `json:"messages" doc:"The messages that waited at that moment"`
	WaitedUs int64  `json:"waited_us" doc:"How long one of them had waited at least"`
	AgeUs    int64  `json:"age_us" doc:"The group's lag or the transaction's age then, or 0 if unknown"`
}

// Wait is something that held or refused messages in an interval.
type Wait struct {
	waits.Subject
	NodeID   int     `json:"node_id" doc:"The node that saw it"`
	Count    uint64  `json:"count" doc:"The messages that waited, or the times that a client waited or was refused"`
	WaitedMs float64 `json:"waited_ms,omitempty" doc:"How long the wait was at least, if it is timed"`
	AgeMs    float64 `json:"age_ms,omitempty" doc:"The group's lag or the transaction's age, if known"`
	Setting  string  `json:"setting,omitempty" doc:"With batching: the consumer's parameters that ask for it"`
	Summary  string  `json:"summary" doc:"What was found, for people"`
	Remedy   string  `json:"remedy" doc:"What to do about it, for people"`
}

// Restrict keeps the most important waits that a caller may see. show returns a subject as the caller may see it, or
// false to leave it out.
func (c *WaitCounters) Restrict(show func(waits.Subject) (waits.Subject, bool)) {
	c.Counts = slices.DeleteFunc(c.Counts, func(n waits.WaitCount) bool {
		_, visible := show(n.Subject)
		return !visible || (n.Count == 0 && !n.Active)
	})
	sends := c.Sends[:0]
	for _, s := range c.Sends {
		if subject, visible := show(s.Subject); visible {
			s.Subject = subject
			sends = append(sends, s)
		}
	}
	c.Sends = sends
	held := c.Held[:0]
	for _, h := range c.Held {
		if subject, visible := show(h.Subject); visible {
			h.Subject = subject
			held = append(held, h)
		}
	}
	slices.SortFunc(held, func(a, b HeldMessages) int {
		return cmp.Or(compareRanks(a.Subject, b.Subject), cmp.Compare(b.WaitedUs, a.WaitedUs),
			cmp.Compare(b.AgeUs, a.AgeUs), cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Group, b.Group))
	})
	c.Held = held[:min(len(held), maxHeldPerReading)]
}

// addWaits sets the waits between two readings.
func (v *interval) addWaits(before, after *WaitCounters) {
	if before == nil || after == nil {
		return
	}
	v.waitsAreComplete = !v.leads || after.Samples-before.Samples >= minSamples
	v.addCountedWaits(before.Counts, after.Counts)
	v.addSendWaits(before.Sends, after.Sends)
	for i, delays := range after.EventLoops {
		if i < len(before.EventLoops) {
			delays = since(delays, before.EventLoops[i])
		}
		if median := delays.Quantile(0.5); delays.Count() >= minProbes && median > v.target {
			v.addWait(waits.Subject{Kind: waits.EventLoop, Name: strconv.Itoa(i)}, delays.Count(), median, 0)
		}
	}
	for _, h := range after.Held {
		limit, waited, age := max(v.target, ruleOf(h.Subject).minWait), micros(h.WaitedUs), micros(h.AgeUs)
		// A measurement can be shorter than the limit. A wait that lasts for most of it is then judged by its age.
		if waited > limit || (waited > v.duration/2 && age > limit) {
			v.addWait(h.Subject, h.Messages, waited, age)
		}
	}
}

func (v *interval) addCountedWaits(before, after []waits.WaitCount) {
	earlier := make(map[waits.Subject]waits.WaitCount, len(before))
	for _, c := range before {
		earlier[c.Subject] = c
	}
	for _, c := range after {
		was := earlier[c.Subject]
		if was.Count <= c.Count { // otherwise the count has started again, as for a shard that was reopened
			c.Count -= was.Count
		}
		if c.Count > 0 || (was.Active && c.Active) {
			v.addWait(c.Subject, max(c.Count, 1), 0, 0)
		}
	}
}

func (v *interval) addWait(subject waits.Subject, count uint64, waited, age time.Duration) {
	w := Wait{
		Subject: subject, NodeID: v.nodeID, Count: count, WaitedMs: milliseconds(waited), AgeMs: milliseconds(age),
	}
	rule := ruleOf(subject)
	w.Summary, w.Remedy = rule.describe(&w, rule.reason), rule.remedy
	v.waits = append(v.waits, w)
}

// listWaits returns the waits of all nodes, the most important first.
func (e *evidence) listWaits() []Wait {
	list := []Wait{}
	for _, v := range e.nodes {
		list = append(list, v.waits...)
	}
	slices.SortStableFunc(list, func(a, b Wait) int { return compareRanks(a.Subject, b.Subject) })
	// A crowd of clients must not displace the other waits.
	sends := e.slowSends()
	first := min(len(sends), maxLeadingSendWaits)
	return slices.Concat(sends[:first], list, sends[first:])
}

// waitsAreComplete reports whether every node has looked for waits.
func (e *evidence) waitsAreComplete() bool {
	return e.leader != nil && len(e.nodes) == e.nodeCount &&
		!slices.ContainsFunc(e.nodes, func(v *interval) bool { return !v.waitsAreComplete })
}

// concludeWithoutCause blames the clients only if the broker's own waits are ruled out.
func (e *evidence) concludeWithoutCause() *finding {
	idle := e.leader.publish.Count() == 0
	f := &finding{cause: CauseNone, summary: fmt.Sprintf("The p99 is within %s.", text(e.target))}
	if idle {
		f.summary = "No publish was completed during the measurement."
	}
	switch {
	case len(e.listWaits()) > 0:
		f.summary += " Messages were held or refused, though: see the waits."
	case len(e.nodes) < e.nodeCount:
		f.summary += " Waits are not ruled out, because a node is missing."
	case !e.waitsAreComplete():
		f.summary += " Waits are not ruled out, because too few samples were complete. Try a longer measurement."
	case !idle:
		f.summary += " If clients wait longer than these figures, the time is spent in them or in their network."
	}
	return f
}
