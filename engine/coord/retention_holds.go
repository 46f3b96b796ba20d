package coord

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sort"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// holdLogEvery is the least time between two log records about one group.
	holdLogEvery = time.Hour
	// maxHoldLogs is the most groups that one retention check logs. The others follow with later checks.
	maxHoldLogs = 10
)

// RetentionHold says that a group keeps retention from removing messages that are past their topic's limits.
type RetentionHold struct {
	Topic, Group string
	// Messages counts the expired messages from the group's oldest unfinished one onward, Bytes the size of their
	// segments. Several groups may hold the same segments.
	Messages, Bytes uint64
	// Members is the number of the group's members. A forgotten group has none.
	Members int
}

func (h RetentionHold) String() string {
	return fmt.Sprintf("group %q (members: %d) holds back retention of topic %q: %d messages, %.1f MiB",
		h.Group, h.Members, h.Topic, h.Messages, float64(h.Bytes)/(1<<20))
}

// retentionHolds tracks the groups that hold retention back.
type retentionHolds struct {
	opts   *Options
	status *status
	meta   *metadata.State

	collected map[uint16]RetentionHold   // by group, during a retention check
	byTopic   map[string][]RetentionHold // of the last complete check
	published atomic.Pointer[[]RetentionHold]
	loggedAt  map[[2]string]time.Duration // when, by topic and group
}

// RetentionHolds returns the groups that held retention back at the last check, most bytes first. Only the leader knows
// them. Any goroutine may call it; the result is read-only.
func (c *Coordinator) RetentionHolds() []RetentionHold {
	if all := c.retention.groupHolds.published.Load(); all != nil && !c.stopping.Load() {
		return *all
	}
	return nil
}

// chargeGroups charges the segments that a store had to keep in one partition to the groups that need them.
func (x *retentionHolds) chargeGroups(needed map[uint16]wal.Sequence, held []wal.HeldSegment) {
	bytesFrom := make([]uint64, len(held)+1)
	for i, seg := range slices.Backward(held) {
		bytesFrom[i] = bytesFrom[i+1] + uint64(seg.Bytes)
	}
	if x.collected == nil {
		x.collected = make(map[uint16]RetentionHold)
	}
	for id, from := range needed {
		if i := sort.Search(len(held), func(i int) bool { return held[i].Next > from }); i < len(held) {
			h := x.collected[id]
			h.Messages += uint64(held[len(held)-1].Next - from)
			h.Bytes += bytesFrom[i]
			x.collected[id] = h
		}
	}
}

// publish replaces the previous check's result with what this one found.
func (x *retentionHolds) publish() {
	if len(x.collected) == 0 && len(x.byTopic) == 0 {
		return
	}
	var all []RetentionHold
	for id, h := range x.collected {
		if g := x.meta.Group(id); g != nil {
			h.Topic, h.Group, h.Members = x.meta.Topic(g.Topic).Name, g.Name, len(g.Members)
			all = append(all, h)
		}
	}
	slices.SortFunc(all, func(a, b RetentionHold) int {
		return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Group, b.Group))
	})
	x.collected, x.byTopic = nil, make(map[string][]RetentionHold)
	for _, h := range all {
		x.byTopic[h.Topic] = append(x.byTopic[h.Topic], h)
	}
	x.published.Store(&all)
	x.logHolds(all)
}

// logHolds warns about up to maxHoldLogs of the holds that have not been logged recently.
func (x *retentionHolds) logHolds(all []RetentionHold) {
	if x.loggedAt == nil {
		x.loggedAt = make(map[[2]string]time.Duration)
	}
	maps.DeleteFunc(x.loggedAt, func(_ [2]string, at time.Duration) bool { return x.status.realNow-at >= holdLogEvery })
	left := maxHoldLogs
	for _, h := range all {
		key := [2]string{h.Topic, h.Group}
		if _, recent := x.loggedAt[key]; recent {
			continue
		}
		x.loggedAt[key] = x.status.realNow
		x.opts.Logger.Warn("a consumer group holds back retention; consume its backlog, or reset or delete the group",
			logevent.RetentionHeld.Attr(),
			"topic", h.Topic, "group", h.Group, "messages", h.Messages, "bytes", h.Bytes, "members", h.Members)
		if left--; left == 0 {
			return
		}
	}
}
