package kafka

import (
	"cmp"
	"slices"
	"time"
	"unique"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

// fetchPlan decides which partitions a Fetch reads, and which its response includes.
//
// Each partition is either active or parked. An active one has a result, and usually a partitionFetch. A parked one has
// only a watch, and takes a tenth of the memory. It becomes active when that watch ends.
type fetchPlan struct {
	// session has the partitions. A request without a fetch session gets a temporary one, in which nothing has been
	// reported yet.
	session     *fetchSession
	isTemporary bool
	// active lists the active partitions, in the same order as the fetcher's partitionFetches.
	active []*sessionPartition
	// hasUnreportedParked is set if the response may have to include a parked partition.
	hasUnreportedParked bool
	// mayWait is the result of the function mayWait. mayRefer is set if the consumer may be referred to a follower,
	// which happens only to active partitions.
	mayWait, mayRefer bool
}

// begin plans the first reads of a Fetch. It removes the partitions from req, to free their memory.
func (l *fetchPlan) begin(c *conn, req *kmsg.FetchRequest) {
	f := &c.fetcher
	*l = fetchPlan{mayWait: mayWait(req), mayRefer: len(referralTargets(c, req.Rack, time.Now())) > 0}
	if cached := f.incrementalFetch.session; cached != nil {
		l.session = &cached.fetchSession
	} else {
		l.session, l.isTemporary = newTemporarySession(req), true
	}
	req.Topics, req.ForgottenTopics, req.ClusterID = nil, nil, nil
	req.UnknownTags, req.ReplicaState.UnknownTags = kmsg.Tags{}, kmsg.Tags{} // they point into the frame
	f.watches.prune(len(l.session.partitions))
	due := l.session.partitions
	if !l.isTemporary {
		due = l.session.unwatchedPartitions()
	}
	l.activate(c, req, due)
}

// resume plans the reads after a wait. It renews the watches that have only expired, without reading their partitions.
// That misses no change, because the engine compares the offsets again.
func (l *fetchPlan) resume(c *conn, req *kmsg.FetchRequest) {
	var changed []*sessionPartition
	for _, p := range l.session.unwatchedPartitions() {
		if p.watch.hasOutcome(engine.WatchExpired) {
			p.watch = c.fetcher.watches.join(c, p.watch.Target)
		}
		if !p.watch.isArmed() {
			changed = append(changed, p)
		}
	}
	c.flushIngress()
	l.activate(c, req, changed)
}

// activate authorizes and checks some partitions, and adds them to those that the Fetch reads. It may wait for memory.
func (l *fetchPlan) activate(c *conn, req *kmsg.FetchRequest, due []*sessionPartition) {
	// If the connection is cancelled, the Fetch still needs a result for each partition. It ends at its next wait.
	_ = c.growRequestMemory(l.bytes() + len(due)*activePartitionBytes - int(c.fetcher.waitingMemory.bytes))
	var t *port.Topic
	var code int16
	for i, p := range due {
		if i == 0 || p.topic != due[i-1].topic {
			t, code = c.fetcher.incrementalFetch.resolveTopic(c, req, p.topic.Value())
		}
		l.planPartition(c, p, t, code, req.IsolationLevel != readCommitted)
	}
	c.shrinkRequestMemory(l.bytes())
}

// planPartition makes p active, or parks it if the connection has a watch at its position. t and code come from
// resolveFetchTopic.
func (l *fetchPlan) planPartition(c *conn, p *sessionPartition, t *port.Topic, code int16, uncommitted bool) {
	f, asked := &c.fetcher, &p.fetchParams
	code = c.checkPartition(t, code, asked.partition, asked.leaderEpoch)
	if code == 0 && (asked.offset < 0 || int64(asked.lastFetchedEpoch) > int64(c.LeaderEpoch())) {
		code = api.ErrOffsetOutOfRange
	}
	if code != 0 {
		l.addActive(p)
		p.result.ErrorCode, f.respondNow = code, true
		return
	}
	partition, from := api.LocalPartition(t, asked.partition), uint64(asked.offset)+1
	var watch *partitionWatch
	if l.mayWait {
		watch = f.watches.armedWatchAt(partitionKeyOf(t, partition), from, uncommitted)
	}
	if watch != nil && !l.mayRefer {
		l.park(p, watch)
		return
	}
	l.addActive(p)
	if watch != nil {
		watch.offsets().copyTo(p.result)
	}
	maxBytes := max(int(asked.maxBytes), 1)
	f.partitionFetches = append(partitionFetchLists.grow(f.partitionFetches, 1), partitionFetch{
		partition: p, result: p.result, firstSequence: from, maxBytes: maxBytes, bytesLeft: maxBytes,
		lastFetchedEpoch: asked.lastFetchedEpoch, atEnd: watch != nil, watch: watch,
		read: engine.Read{
			Topic: t, Partition: partition, From: from, Sink: &f.pendingReads,
			Uncommitted: uncommitted, Follower: f.followerFetch.serving,
		},
	})
}

func (l *fetchPlan) addActive(p *sessionPartition) {
	p.result, p.watch = resultPool.Get().(*kmsg.FetchResponseTopicPartition), nil
	p.initResult(p.result)
	l.active = append(l.active, p)
}

func (l *fetchPlan) park(p *sessionPartition, w *partitionWatch) {
	p.releaseResult()
	p.watch = w
	l.hasUnreportedParked = l.hasUnreportedParked || w.offsets() != p.reportedOffsets
}

// parkIdle parks the partitions that have a watch and nothing to read. It is called before a wait.
func (l *fetchPlan) parkIdle(g *responseBuilder) {
	kept := g.partitionFetches[:0]
	for i := range g.partitionFetches {
		if p := &g.partitionFetches[i]; p.isIdle() && p.watch != nil && p.batches == nil {
			l.park(p.partition, p.watch)
		} else {
			kept = append(kept, *p)
		}
	}
	clear(g.partitionFetches[len(kept):])
	g.partitionFetches = shrinkFetchList(kept)
	l.active = slices.DeleteFunc(l.active, func(p *sessionPartition) bool { return p.result == nil })
	if len(l.active) == 0 {
		l.active = nil
	}
}

// bytes returns the memory of the request's partitions, without their records and watches.
func (l *fetchPlan) bytes() int {
	n := len(l.active) * activePartitionBytes
	if l.isTemporary {
		n += len(l.session.partitions) * parkedPartitionBytes
	}
	return n
}

// finish fills resp with the partitions that have something to report, in read order. It sorts parts in the same way.
// It returns the list that holds those partitions, which the caller returns to resultLists once resp is written.
// Afterwards, the result of a part points into that list if the part has records, and is nil otherwise.
func (l *fetchPlan) finish(resp *kmsg.FetchResponse, parts []partitionFetch) []kmsg.FetchResponseTopicPartition {
	if !slices.IsSortedFunc(l.active, byReadOrder) {
		slices.SortFunc(parts, func(a, b partitionFetch) int { return byReadOrder(a.partition, b.partition) })
	}
	candidates := l.candidates()
	included := resultLists.get(len(candidates)) // never grows: parts point into it
	var lastTopic unique.Handle[topicRef]
	for _, p := range candidates {
		out := &included[:len(included)+1][len(included)]
		if p.result != nil {
			*out = *p.result
		} else {
			p.initResult(out)
			p.watch.offsets().copyTo(out)
		}
		hasRecords := false
		if len(parts) > 0 && parts[0].partition == p { // a parked, refused or referred partition has no partitionFetch
			part := &parts[0]
			parts, hasRecords, part.result = parts[1:], part.hasRecords(), nil
			if hasRecords {
				part.result = out
			} else if part.isIdle() {
				p.watch = part.watch
			}
		}
		if !l.session.recordOutcome(p, out, hasRecords) {
			*out = kmsg.FetchResponseTopicPartition{}
			continue
		}
		included = included[:len(included)+1]
		if p.topic != lastTopic { // as in Kafka, a session's response may have a topic more than once
			lastTopic = p.topic
			ref := lastTopic.Value()
			resp.Topics = append(resp.Topics, kmsg.FetchResponseTopic{Topic: ref.name, TopicID: ref.id})
		}
		t := &resp.Topics[len(resp.Topics)-1]
		t.Partitions = included[len(included)-len(t.Partitions)-1:]
	}
	*l = fetchPlan{}
	return included
}

// candidates returns, in read order, the active partitions and the parked ones whose offsets the consumer lacks.
func (l *fetchPlan) candidates() []*sessionPartition {
	if l.isTemporary {
		return l.session.partitions
	}
	list := l.active
	if l.hasUnreportedParked {
		for _, p := range l.session.partitions {
			if p.result == nil && p.watch.offsets() != p.reportedOffsets {
				list = append(list, p)
			}
		}
	}
	slices.SortFunc(list, byReadOrder)
	return list
}

func byReadOrder(a, b *sessionPartition) int { return cmp.Compare(a.readOrder, b.readOrder) }
