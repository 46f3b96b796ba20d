package check

import (
	"fmt"
	"slices"
)

// Violation is a broken promise.
type Violation struct {
	Rule Rule
	Text string
}

func (v Violation) String() string { return string(v.Rule) + ": " + v.Text }

// Rule names a kind of violation.
type Rule string

// The rules. The last two are for History.Incidents.
const (
	Lost        Rule = "lost"
	Phantom     Rule = "phantom"
	Corrupt     Rule = "corrupt"
	Misplaced   Rule = "misplaced"
	Duplicate   Rule = "duplicate"
	Reordered   Rule = "reordered"
	GaveUp      Rule = "gave-up"
	Unfinished  Rule = "unfinished"
	Overtaken   Rule = "overtaken"
	Early       Rule = "early"
	Redelivered Rule = "redelivered"
	Blameless   Rule = "blameless"
	Settings    Rule = "settings"
	Resized     Rule = "resized"
	Stuck       Rule = "stuck"
	Broken      Rule = "broken"
)

// Check returns every violation in h.
func Check(h *History) []Violation {
	c := newChecker(h)
	c.checkLog()
	c.checkPublishes()
	c.checkTransactions()
	c.checkProducerOrder()
	c.checkResizes()
	for _, g := range h.Groups {
		c.checkGroup(g)
	}
	c.checkRedrive()
	c.violations = append(c.violations, CheckSettings(h.Changes, h.Views)...)
	return append(c.violations, h.Incidents...)
}

// checker is a History with its indexes.
type checker struct {
	*History
	sent       map[string]*Message
	copies     map[string][]Position
	entries    map[Position]Entry
	violations []Violation
}

func newChecker(h *History) *checker {
	c := &checker{
		History: h, sent: map[string]*Message{}, copies: map[string][]Position{}, entries: map[Position]Entry{},
	}
	for _, m := range h.Messages {
		c.sent[m.ID()] = m
	}
	for _, e := range h.Log {
		c.copies[e.ID()] = append(c.copies[e.ID()], e.At)
		c.entries[e.At] = e
	}
	return c
}

func (c *checker) report(rule Rule, format string, args ...any) {
	c.violations = append(c.violations, Violation{rule, fmt.Sprintf(format, args...)})
}

// origin returns the message that content claims to be, or nil. where says who has it.
func (c *checker) origin(content Content, where string) *Message {
	m := c.sent[content.ID()]
	if m == nil {
		c.report(Phantom, "%s has %q, which nobody sent", where, content.ID())
	} else if m.Content != content {
		c.report(Corrupt, "%s has %s as %.60q, but it was sent as %.60q", where, m, content, m.Content)
	}
	return m
}

// rolledBack reports whether a restore may have discarded m, or led to its being stored at another position.
func (c *checker) rolledBack(m *Message) bool {
	return slices.ContainsFunc(c.Rollbacks, func(r Rollback) bool {
		return m.Sent < r.To && (m.Outcome != Confirmed || m.Answered > r.From || m.Abandoned)
	})
}

// publishable reports whether m may appear in the log.
func (m *Message) publishable() bool {
	return !m.Oversized && (m.Decision == NoTransaction || m.Decision == Commit)
}

// promised reports whether the producer may count on m being published.
func (c *checker) promised(m *Message) bool {
	if m.Outcome != Confirmed || c.rolledBack(m) {
		return false
	}
	// Whether the broker was right to give a transaction up is for the rules about dead letters.
	return m.Decision == NoTransaction || m.Decision == Commit && !slices.ContainsFunc(c.Letters, func(l Letter) bool {
		return m.Abandoned && l.Reason == reasonUndecided && l.ID() == m.ID()
	})
}

func (m *Message) String() string { return fmt.Sprintf("%s of %s", m.ID(), m.Producer.Name) }

func (p Position) String() string { return fmt.Sprintf("%d/%d", p.Partition, p.Sequence) }

// matches reports whether actual agrees with what a client was told.
func (p Position) matches(actual Position) bool {
	return (p.Partition < 0 || p.Partition == actual.Partition) && (p.Sequence == 0 || p.Sequence == actual.Sequence)
}
