package coord

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
)

// maxQuietWatch is the age at which a quietWatch counts as left over from an abandoned request.
const maxQuietWatch = 5 * time.Second

// growthGuard refuses to add partitions while something depends on the partitions that a topic's keys have now: the
// order of a consumer group, message ids or compaction.
type growthGuard struct {
	nodeStatus        *nodeStatus
	loopPauser        *loopPauser
	journals          port.Log
	postToCoordinator func(func())
	quietWatches      map[uint16]quietWatch // by topic id
}

// quietWatch is what an earlier attempt to grow a topic has seen of it.
type quietWatch struct {
	since        time.Duration // monotonic
	messageCount uint64
}

// afterCommits calls next once the delivery loops have every publish that was acknowledged before this call. A publish
// with memory or local durability is acknowledged before its commit.
func (g *growthGuard) afterCommits(next func(error)) {
	log, ok := g.journals.(port.CommitLog)
	if !ok {
		next(nil)
		return
	}
	log.AwaitCommits(func(err error) { g.postToCoordinator(func() { next(err) }) })
}

// check returns why the request d may not move the keys of t, or nil.
func (g *growthGuard) check(d *declareRequest, t *metadata.Topic) error {
	if err := cmp.Or(g.checkOrderedGroups(t), g.checkIDs(t), g.checkCompaction(d, t)); err != nil {
		delete(g.quietWatches, t.ID)
		return err
	}
	return g.checkQuiet(t)
}

func (g *growthGuard) checkOrderedGroups(t *metadata.Topic) error {
	for _, group := range t.Groups() {
		if !group.Settings.Ordered {
			continue
		}
		if n := g.loopPauser.ensurePaused().OrderedBacklog(group.ID); n > 0 {
			return errKeysInUse(t, "the ordered group %.64q has unfinished messages (%d), which later ones of their "+
				"keys would overtake: stop the producers, and wait until the group has finished them", group.Name, n)
		}
	}
	return nil
}

func (g *growthGuard) checkIDs(t *metadata.Topic) error {
	held := g.loopPauser.ensurePaused().KeyedIDs(t.ID)
	if held.Count == 0 {
		return nil
	}
	return errKeysInUse(t, "it holds ids of messages that may have keys (%d), whose repeats would be stored again: "+
		"stop publishing such messages once, and wait until the last id expires at %s",
		held.Count, time.UnixMilli(int64(held.LastExpiryMs)).Add(time.Second).UTC().Format(time.RFC3339))
}

// checkCompaction exempts Kafka's tools, because Kafka lets a compacted topic grow.
func (g *growthGuard) checkCompaction(d *declareRequest, t *metadata.Topic) error {
	if t.Settings.Compaction != metadata.Compacting || d.hasFlag(protocol.DeclareFlagForce) || d.isFromKafka() {
		return nil
	}
	loops := g.loopPauser.ensurePaused()
	for i := range t.Partitions {
		if _, last := loops.PartitionBounds(t.ID, i); last >= loops.FirstRetainedSeq(t, i) {
			return errKeysInUse(t, "it is compacted, and new values and tombstones would miss the stored values of "+
				"their keys: copy it to a new topic, or use \"mortarmq topics update --partitions --force\"")
		}
	}
	return nil
}

// checkQuiet makes sure that no producer is at work on a topic with an ordered group. Producers choose the partitions
// themselves, so the messages that they have under way would follow the old count although the group had no backlog.
// The request gets a retriable error until the topic has been watched for metadata.QuietPeriod.
func (g *growthGuard) checkQuiet(t *metadata.Topic) error {
	if !slices.ContainsFunc(t.Groups(), func(group *metadata.Group) bool { return group.Settings.Ordered }) {
		return nil
	}
	now := quietWatch{since: g.nodeStatus.monotonicNow}
	for i := range t.Partitions {
		_, last := g.loopPauser.ensurePaused().PartitionBounds(t.ID, i)
		now.messageCount += uint64(last)
	}
	switch before, watched := g.quietWatches[t.ID]; {
	case !watched || now.since-before.since > maxQuietWatch:
		g.quietWatches[t.ID] = now
	case now.messageCount != before.messageCount:
		delete(g.quietWatches, t.ID)
		return errKeysInUse(t, "it has an ordered group and is being published to: stop the producers")
	case now.since-before.since >= metadata.QuietPeriod:
		delete(g.quietWatches, t.ID)
		return nil
	}
	return fmt.Errorf("checking that topic %.64q has no active producers; try again: %w",
		t.Name, protocol.CodeBackpressure)
}

func errKeysInUse(t *metadata.Topic, format string, args ...any) error {
	return fmt.Errorf("topic %.64q cannot get more partitions now, because %s: %w",
		t.Name, fmt.Sprintf(format, args...), protocol.CodeKeysInUse)
}
