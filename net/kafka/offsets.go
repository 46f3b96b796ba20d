package kafka

import (
	"context"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/record"
)

// The timestamps of ListOffsets that are not times.
const (
	latestOffset   = -1
	earliestOffset = -2
	maxTimestamp   = -3
)

// maxTimestampSince is the first version of ListOffsets that has maxTimestamp.
const maxTimestampSince = 7

// pastTheEnd is a sequence from which a read returns only the partition's extent.
const pastTheEnd = math.MaxInt64

// localFlushTimeout bounds how long a request waits for this node to flush what it has acknowledged.
const localFlushTimeout = 3 * time.Second

// partitionExtent is the range of a partition's committed sequences.
type partitionExtent struct {
	topic        *coord.Topic
	partition    uint16
	oldest, last uint64
	flushed      uint64 // the last sequence that this node has flushed, stable or not
	code         int16
	// readCommitted limits last to the last stable sequence.
	readCommitted bool
}

// readAndWait performs one read and waits for it.
func (c *conn) readAndWait(r *engine.Read) {
	var g readGroup
	g.Add(1)
	r.Sink = &g
	c.ensureIngress().Read(r)
	c.awaitReads(&g)
}

// probeEnds asks the shards where partitions end, and waits for them.
func (c *conn) probeEnds(probes []engine.Append) {
	var g readGroup
	g.Add(len(probes))
	for i := range probes {
		probes[i].Sink = &g
		c.ensureIngress().Append(&probes[i])
	}
	c.flushIngress()
	g.Wait()
}

// measureExtents fills in the extents that have no error yet. It asks the shards as well as the delivery loops, because
// a leader may acknowledge a round that its followers have stored before its own disk has, and readers get the round
// only then.
func (c *conn) measureExtents(extents []partitionExtent) {
	var probes []engine.Append
	var probed []*partitionExtent
	for i := range extents {
		if e := &extents[i]; e.code == 0 {
			c.readExtent(e)
			probes, probed = append(probes, engine.Append{Topic: e.topic, Partition: e.partition}), append(probed, e)
		}
	}
	c.probeEnds(probes)
	deadline := time.Now().Add(localFlushTimeout)
	for i, e := range probed {
		switch acknowledged := probes[i].Committed; {
		case !e.readCommitted:
			e.last = max(e.last, acknowledged)
		case e.code == 0 && e.flushed < acknowledged: // only the loop can tell whether those records are stable
			r := engine.Read{
				Topic: e.topic, Partition: e.partition, From: acknowledged, MaxBytes: 1, Uncommitted: true,
				Wait: max(time.Until(deadline), 0),
			}
			c.readAndWait(&r)
			r.Release()
			c.readExtent(e)
			if e.code == 0 && e.flushed < acknowledged {
				e.code = api.ErrNotLeaderOrFollower // clients retry it
			}
		}
	}
	if !c.stillLeads() {
		for _, e := range probed {
			e.code = api.ErrNotLeaderOrFollower
		}
	}
}

func (c *conn) readExtent(e *partitionExtent) {
	r := engine.Read{Topic: e.topic, Partition: e.partition, From: pastTheEnd, Uncommitted: !e.readCommitted}
	c.readAndWait(&r)
	e.oldest, e.last, e.flushed, e.code = r.Result.Oldest, r.Result.Last, r.Extent.End, readErrorCode(r.Code)
}

func (c *conn) listOffsets(req *kmsg.ListOffsetsRequest) kmsg.Response {
	var extents []partitionExtent
	repeated := mergeListOffsetsRepeats(req)
	for i, asked := range req.Topics {
		t, code := c.topicOnLeader(asked.Topic, access.Describe)
		for _, p := range asked.Partitions {
			e := partitionExtent{topic: t, partition: api.LocalPartition(t, p.Partition)}
			e.readCommitted = req.IsolationLevel == readCommitted
			e.code = c.checkPartition(t, code, p.Partition, p.CurrentLeaderEpoch)
			switch {
			case code == api.ErrTopicAuthorizationFailed:
			case repeated[partitionRef{i, p.Partition}]:
				e.code = api.ErrInvalidRequest
			case p.Timestamp < maxTimestamp, p.Timestamp == maxTimestamp && req.Version < maxTimestampSince:
				e.code = api.ErrUnsupportedVersion
			}
			extents = append(extents, e)
		}
	}
	c.measureExtents(extents)
	ctx, cancel := context.WithTimeout(c.Context, workTimeout)
	defer cancel()
	resp := kmsg.NewPtrListOffsetsResponse()
	for _, asked := range req.Topics {
		out := kmsg.ListOffsetsResponseTopic{Topic: asked.Topic}
		for _, p := range asked.Partitions {
			found, code := c.findOffset(ctx, &extents[0], p.Timestamp)
			part := kmsg.NewListOffsetsResponseTopicPartition()
			part.Partition, part.ErrorCode = p.Partition, code
			if code == 0 && found.Sequence > 0 {
				part.Offset, part.Timestamp, part.LeaderEpoch = int64(found.Sequence)-1, found.TimeMs, int32(found.Epoch+c.EpochBase())
				part.OldStyleOffsets = []int64{part.Offset}
			}
			out.Partitions, extents = append(out.Partitions, part), extents[1:]
		}
		resp.Topics = append(resp.Topics, out)
	}
	return resp
}

func (c *conn) findOffset(ctx context.Context, e *partitionExtent, timestamp int64) (record.Match, int16) {
	switch {
	case e.code != 0:
		return record.Match{}, e.code
	case timestamp == latestOffset:
		return record.Match{Sequence: e.last + 1, TimeMs: -1, Epoch: c.View.Epoch}, 0
	case timestamp == earliestOffset:
		return record.Match{Sequence: e.oldest, TimeMs: -1, Epoch: c.View.Epoch}, 0
	}
	found, code := c.findTime(ctx, e, timestamp)
	if found.Sequence > e.last && e.readCommitted {
		return record.Match{}, code
	}
	return found, code
}

// offsetForLeaderEpoch tells consumers that nothing they have read was truncated, which holds because only committed
// records are read. The exception is a consumer that comes from the original of a restored secondary.
func (c *conn) offsetForLeaderEpoch(req *kmsg.OffsetForLeaderEpochRequest) kmsg.Response {
	var extents []partitionExtent
	for _, asked := range req.Topics {
		t, code := c.topicOnLeader(asked.Topic, access.Describe)
		for _, p := range asked.Partitions {
			e := partitionExtent{topic: t, partition: api.LocalPartition(t, p.Partition)}
			e.code = c.checkPartition(t, code, p.Partition, p.CurrentLeaderEpoch)
			extents = append(extents, e)
		}
	}
	c.measureExtents(extents)
	resp := kmsg.NewPtrOffsetForLeaderEpochResponse()
	for _, asked := range req.Topics {
		out := kmsg.OffsetForLeaderEpochResponseTopic{Topic: asked.Topic}
		for _, p := range asked.Partitions {
			part := kmsg.OffsetForLeaderEpochResponseTopicPartition{Partition: p.Partition, ErrorCode: extents[0].code, LeaderEpoch: -1, EndOffset: -1}
			if part.ErrorCode == 0 && p.LeaderEpoch >= 0 && uint32(p.LeaderEpoch) <= c.LeaderEpoch() {
				part.LeaderEpoch, part.EndOffset = p.LeaderEpoch, int64(extents[0].last)
				if e := &extents[0]; uint32(p.LeaderEpoch) < c.EpochBase() {
					part.EndOffset = api.Membership(&c.View).Restore.End(e.topic.Route.ID, int(e.partition))
				}
			}
			out.Partitions, extents = append(out.Partitions, part), extents[1:]
		}
		resp.Topics = append(resp.Topics, out)
	}
	return resp
}
