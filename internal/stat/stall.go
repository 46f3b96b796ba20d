package stat

import (
	"cmp"
	"slices"

	"github.com/mortarmq/mortarmq/internal/waits"
)

// StallReason says why a consumer group is not moving. Causes has the values.
type StallReason string

// WholeGroup reports whether the reason applies to all partitions alike.
func (r StallReason) WholeGroup() bool {
	return r == CausePaused.Stall || r == CauseUnconfirmed.Stall || r == CauseReadOnly.Stall || r == CauseNoMembers.Stall
}

// Stall says why a group, or one of its partitions, is not moving or is late. It names a message only by its position,
// because those who may describe a group may not always read its keys.
type Stall struct {
	Reason     StallReason `json:"reason"`
	Wait       waits.Kind  `json:"wait,omitempty" doc:"The same cause as a latency report names it"`
	Late       bool        `json:"late,omitempty" doc:"Set if it may be moving, but its time lag exceeds 65 s"`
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
	case s.Reason == o.Reason && s.Late == o.Late:
		s.Messages, s.Partitions = s.Messages+o.Messages, s.Partitions+o.Partitions
	case s.Reason == "" || o.isWorseThan(s):
		*s = o
	}
}

func (s *Stall) isWorseThan(o *Stall) bool {
	if s.Late != o.Late {
		return o.Late
	}
	return slices.Index(StallReasons, s.Reason) < slices.Index(StallReasons, o.Reason)
}

// Explained returns a copy with Detail and Remedy, or nil for the zero Stall.
func (s Stall) Explained() *Stall {
	if s.Reason == "" {
		return nil
	}
	if c := FindCause(s.Reason, s.Wait); c != nil {
		s.Detail, s.Remedy = c.Detail, c.Remedy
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
