package sim

import (
	"cmp"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
)

// The rules of time that span workloads: nothing expires early, removal by age resumes, timestamps are true, and a
// node whose clock is far off does not lead.

const removalResumed = "removal by age after a clock fault"

// checkExpiry fails the run if a node logs the end of something whose limit outlasts every run.
func (h *host) checkExpiry(id logevent.ID, r slog.Record) {
	switch id {
	case logevent.GroupExpired:
		h.w.fail("node %d expires an idle group early by true time", h.id)
	case logevent.RetentionRemoved:
		r.Attrs(func(a slog.Attr) bool {
			name := a.Value.String()
			if a.Key == "topic" && (name == archiveTopic || strings.HasPrefix(name, protocol.DLQPrefix)) {
				h.w.fail("node %d removes messages of %s early by true time", h.id, name)
			}
			return true
		})
	}
}

// checkSkips fails the run if the archive's group has skipped anything.
func (w *world) checkSkips(stats *coord.Stats) {
	for i := range stats.Groups {
		if g := &stats.Groups[i]; g.Name == archiveGroup && g.Skipped > 0 {
			w.fail("group %s skips %d messages early by true time", g.Name, g.Skipped)
		}
	}
}

// overdue returns the name of a topic that still has messages although it keeps them for only agingLife, or "".
func overdue(stats *coord.Stats) string {
	for i := range stats.Topics {
		t := &stats.Topics[i]
		for _, p := range t.Parts {
			if t.Retention.Ms == uint64(agingLife.Milliseconds()) && p.Depth > 0 {
				return t.Name
			}
		}
	}
	return ""
}

// farOff reports whether a node must leave the leadership to another that can take it.
func (h *host) farOff() bool { return h.clock.errorAt(h.w.now).Abs() > time.Minute+clockError }

// checkTimestamps checks the records on a disk. None has a timestamp before its predecessor's, or outside the time
// between its first publish and its first acknowledgement. For records of unknown origin that is the whole run.
func (s *scenario) checkTimestamps(c *contents) {
	w := s.w
	sent, acked := map[place]time.Duration{}, map[place]time.Duration{}
	seen := map[*record]bool{}
	for _, p := range s.producers {
		if seen[p.r] {
			continue
		}
		seen[p.r] = true
		for _, a := range slices.Backward(p.r.acks) {
			sent[a.place], acked[a.place] = p.r.first[p.r.who[a.place]], a.at
		}
	}
	var previous place
	for _, at := range sortedPlaces(c.stamps) {
		from, until := sent[at], cmp.Or(acked[at], w.now)
		stamp, slack := c.stamps[at], w.tolerance(from)
		what := func() string {
			return fmt.Sprintf("the timestamp of %d of %s, partition %d,", at.seq, s.topics[at.topic], at.partition)
		}
		switch {
		case stamp > unixMs(until+slack):
			w.fail("%s is %d ms in the future", what(), stamp-unixMs(until))
		case stamp < unixMs(from-slack):
			w.fail("%s is %d ms in the past", what(), unixMs(from)-stamp)
		case at.topic == previous.topic && at.partition == previous.partition && stamp < c.stamps[previous]:
			w.fail("%s is %d ms before that of %d", what(), c.stamps[previous]-stamp, previous.seq)
		}
		previous = at
	}
}
