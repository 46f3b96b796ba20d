package coord

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sort"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// holdWarningInterval is the least time between two warnings that retention is held back by the same cause.
	holdWarningInterval = time.Hour
	// maxHoldWarningsPerCheck is the most groups that one retention check logs. Later checks log the others.
	maxHoldWarningsPerCheck = 10
)

// RetentionHold says that a group keeps retention from removing messages that are past their topic's limits.
type RetentionHold struct {
	Topic, Group string
	// Messages counts the expired messages from the group's oldest unfinished one onward. Bytes is the size of their
	// segments. Several groups may hold back the same segments.
	Messages, Bytes uint64
	// Members is the number of the group's members. 0 suggests that the group has been abandoned.
	Members int
}

func (h RetentionHold) String() string {
	return fmt.Sprintf("group %q (members: %d) holds back retention of topic %q: %d messages, %.1f MiB",
		h.Group, h.Members, h.Topic, h.Messages, float64(h.Bytes)/(1<<20))
}

// retentionHolds tracks the groups that hold retention back.
type retentionHolds struct {
	opts       *Options
	nodeStatus *nodeStatus
	meta       *metadata.State

	foundByGroup map[uint16]RetentionHold   // by group id: what the current check has found so far
	byTopic      map[string][]RetentionHold // the result of the last complete check
	published    atomic.Pointer[[]RetentionHold]
	loggedAt     map[[2]string]time.Duration // by topic and group name: when the hold was last logged
}

// RetentionHolds returns the groups that held retention back at the last check, most bytes first. Only the leader knows
// them. Any goroutine may call it; the result is read-only.
func (c *Coordinator) RetentionHolds() []RetentionHold {
	if all := c.retention.groupHolds.published.Load(); all != nil && !c.stopping.Load() {
		return *all
	}
	return nil
}

// addHeldSegments records, for each group, how many expired messages and bytes it holds back in one partition. The map
// needed has each group's oldest unfinished sequence. The list held has the expired segments that the store had to
// keep.
func (x *retentionHolds) addHeldSegments(needed map[uint16]wal.Sequence, held []wal.HeldSegment) {
	bytesFrom := make([]uint64, len(held)+1)
	for i, seg := range slices.Backward(held) {
		bytesFrom[i] = bytesFrom[i+1] + uint64(seg.Bytes)
	}
	if x.foundByGroup == nil {
		x.foundByGroup = make(map[uint16]RetentionHold)
	}
	for id, from := range needed {
		if i := sort.Search(len(held), func(i int) bool { return held[i].Next > from }); i < len(held) {
			h := x.foundByGroup[id]
			h.Messages += uint64(held[len(held)-1].Next - from)
			h.Bytes += bytesFrom[i]
			x.foundByGroup[id] = h
		}
	}
}

// publish replaces the result of the previous retention check with the holds that the current check has found, and logs
// them.
func (x *retentionHolds) publish() {
	if len(x.foundByGroup) == 0 && len(x.byTopic) == 0 {
		return
	}
	var all []RetentionHold
	for id, h := range x.foundByGroup {
		if g := x.meta.Group(id); g != nil {
			h.Topic, h.Group, h.Members = x.meta.Topic(g.Topic).Name, g.Name, len(g.Members)
			all = append(all, h)
		}
	}
	slices.SortFunc(all, func(a, b RetentionHold) int {
		return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Group, b.Group))
	})
	x.foundByGroup, x.byTopic = nil, make(map[string][]RetentionHold)
	for _, h := range all {
		x.byTopic[h.Topic] = append(x.byTopic[h.Topic], h)
	}
	x.published.Store(&all)
	x.logHolds(all)
}

// logHolds warns about up to maxHoldWarningsPerCheck of the holds that have not been logged recently.
func (x *retentionHolds) logHolds(all []RetentionHold) {
	if x.loggedAt == nil {
		x.loggedAt = make(map[[2]string]time.Duration)
	}
	maps.DeleteFunc(x.loggedAt,
		func(_ [2]string, at time.Duration) bool { return x.nodeStatus.monotonicNow-at >= holdWarningInterval })
	left := maxHoldWarningsPerCheck
	for _, h := range all {
		key := [2]string{h.Topic, h.Group}
		if _, recent := x.loggedAt[key]; recent {
			continue
		}
		x.loggedAt[key] = x.nodeStatus.monotonicNow
		x.opts.Logger.Warn("a consumer group holds back retention; consume its backlog, or reset or delete the group",
			logevent.RetentionHeld.Attr(),
			"topic", h.Topic, "group", h.Group, "messages", h.Messages, "bytes", h.Bytes, "members", h.Members)
		if left--; left == 0 {
			return
		}
	}
}
