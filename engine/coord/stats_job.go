package coord

import (
	"context"
	"math"
	"slices"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
)

// statsSliceCost is how many cursors and partitions one slice of a statsJob visits, which takes a few milliseconds.
// The slice still finishes the topic or group at which it reaches that number.
const statsSliceCost = 16 << 10

// statsScheduler runs requests for statistics in slices. Between two slices the delivery loops run, and the
// coordinator handles its other events.
//
// A request gets its first slice at once, which is enough for most. The others are then finished in order, because
// taking turns could make all of them miss their deadlines.
type statsScheduler struct {
	builder    *statsBuilder
	mailbox    *mailbox
	unfinished []*statsJob
}

// submit queues a job, and reports false if the coordinator has ended. Any goroutine may call it.
func (s *statsScheduler) submit(j *statsJob) bool {
	j.builder = s.builder
	return s.mailbox.postQuery(func() {
		if j.runSlice(statsSliceCost) {
			return
		}
		s.unfinished = append(s.unfinished, j)
		if len(s.unfinished) == 1 {
			s.scheduleSlice()
		}
	})
}

func (s *statsScheduler) scheduleSlice() {
	if s.mailbox.postQuery(s.continueOldest) {
		return
	}
	for _, j := range s.unfinished { // this is the coordinator's last turn
		j.runSlice(math.MaxInt)
	}
	s.unfinished = nil
}

func (s *statsScheduler) continueOldest() {
	if s.unfinished[0].runSlice(statsSliceCost) {
		s.unfinished = slices.Delete(s.unfinished, 0, 1)
	}
	if len(s.unfinished) > 0 {
		s.scheduleSlice()
	}
}

// statsJob collects the Stats of one request.
type statsJob struct {
	ctx     context.Context
	query   Query
	done    func(*Stats) // not called if ctx ends first
	builder *statsBuilder

	stats      *Stats // nil before the first slice
	asFollower bool
	// topics and groups are what the query selected at the start. Their statistics have the same indexes in stats.
	topics []*metadata.Topic
	groups []*metadata.Group
	// unselectedGroups are the other groups of those topics. A follower needs them for depths, which has each
	// partition's PartitionStats.Depth by topic id.
	unselectedGroups []*metadata.Group
	depths           map[uint16][]uint64
}

// runSlice continues the job until it has visited about maxCost cursors and partitions. It reports whether the job has
// ended.
func (j *statsJob) runSlice(maxCost int) (ended bool) {
	if j.ctx.Err() != nil {
		return true // nobody waits for the result
	}
	b := j.builder
	if j.stats == nil || j.asFollower != b.nodeStatus.isFollower || b.nodeStatus.quarantineReason != "" {
		j.begin()
	}
	for cost := 0; len(j.stats.Groups) < len(j.groups) || len(j.unselectedGroups) > 0 ||
		len(j.stats.Topics) < len(j.topics); cost += j.collectNext() {
		if cost >= maxCost {
			return false
		}
	}
	if j.stats.MutationID != b.meta.MutationID() {
		j.applyMetadataChanges()
	}
	b.addTotals(j.stats)
	j.done(j.stats)
	return true
}

// begin selects the topics and groups, without pausing the delivery loops.
func (j *statsJob) begin() {
	b := j.builder
	j.stats, j.asFollower = b.newStats(), b.nodeStatus.isFollower
	j.topics, j.groups, j.unselectedGroups, j.depths = nil, nil, nil, nil
	if b.nodeStatus.quarantineReason != "" {
		return
	}
	j.topics, j.groups = b.selectedTopics(&j.query), b.selectedGroups(&j.query)
	j.stats.Topics = slices.Grow(j.stats.Topics, len(j.topics))
	j.stats.Groups = slices.Grow(j.stats.Groups, len(j.groups))
	if !j.asFollower || len(j.topics) == 0 {
		return
	}
	j.depths = make(map[uint16][]uint64, len(j.topics))
	for _, t := range j.topics {
		j.depths[t.ID] = make([]uint64, t.Partitions)
	}
	isSelected := make(map[uint16]bool, len(j.groups))
	for _, g := range j.groups {
		isSelected[g.ID] = true
	}
	for _, g := range b.meta.Groups() {
		if j.depths[g.Topic] != nil && !isSelected[g.ID] {
			j.unselectedGroups = append(j.unselectedGroups, g)
		}
	}
}

// collectNext describes one more group or topic, and returns how many cursors and partitions that has visited. Groups
// come first, so that none is ahead of its topic's last message.
func (j *statsJob) collectNext() (cost int) {
	b, s := j.builder, j.stats
	b.loopPauser.noteProgress()
	switch {
	case len(s.Groups) < len(j.groups):
		g := j.groups[len(s.Groups)]
		s.Groups = append(s.Groups, j.describeGroup(g))
		return cursorCountOf(g)
	case len(j.unselectedGroups) > 0:
		g := j.unselectedGroups[0]
		j.unselectedGroups = j.unselectedGroups[1:]
		j.describeGroup(g)
		return cursorCountOf(g)
	default:
		if len(s.Topics) == 0 {
			b.loopPauser.ensurePaused().CountParcels(b.meta, b.nodeStatus.monotonicNow)
		}
		t := j.topics[len(s.Topics)]
		s.Topics = append(s.Topics, j.describeTopic(t))
		return int(t.Partitions) * (1 + len(b.membership.groupsByTopic[t.ID]))
	}
}

func cursorCountOf(g *metadata.Group) int {
	if g.Settings.Broadcast {
		return len(g.Parts) * max(len(g.Members), 1)
	}
	return len(g.Parts)
}

// describeGroup returns the zero value if the group has been deleted. On a follower it also raises j.depths.
func (j *statsJob) describeGroup(g *metadata.Group) GroupStats {
	b := j.builder
	if !j.groupExists(g) {
		return GroupStats{}
	}
	if !j.asFollower {
		return j.query.trim(b.groupStats(g, b.membership.groupsByID[g.ID], &j.query))
	}
	gs, depths := b.followerGroupStats(g, &j.query), j.depths[g.Topic]
	for i := range min(len(depths), len(gs.Parts)) {
		depths[i] = max(depths[i], gs.Parts[i].Lag)
	}
	return j.query.trim(gs)
}

func (j *statsJob) groupExists(g *metadata.Group) bool {
	return j.builder.meta.Group(g.ID) == g && (j.asFollower || j.builder.membership.groupsByID[g.ID] != nil)
}

// describeTopic returns the zero value if the topic has been deleted.
func (j *statsJob) describeTopic(t *metadata.Topic) TopicStats {
	if j.builder.meta.Topic(t.ID) != t {
		return TopicStats{}
	}
	ts := j.builder.topicStats(t)
	for i, depth := range j.depths[t.ID] {
		ts.Parts[i].Depth = max(ts.Parts[i].Depth, depth)
	}
	return ts
}

// applyMetadataChanges drops what was deleted during the job, and describes again what has gained partitions. Groups
// and topics then match, as they do in a result of one slice.
func (j *statsJob) applyMetadataChanges() {
	s := j.stats
	for i, g := range j.groups {
		if parts := s.Groups[i].Parts; !j.groupExists(g) || (parts != nil && len(parts) != len(g.Parts)) {
			s.Groups[i] = j.describeGroup(g)
		}
	}
	for i, t := range j.topics {
		if j.builder.meta.Topic(t.ID) != t || s.Topics[i].Partitions != t.Partitions {
			s.Topics[i] = j.describeTopic(t)
		}
	}
	s.Groups = slices.DeleteFunc(s.Groups, func(g GroupStats) bool { return g.Name == "" })
	s.Topics = slices.DeleteFunc(s.Topics, func(t TopicStats) bool { return t.Name == "" })
}
