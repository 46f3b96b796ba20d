package kafka

import (
	"context"
	"math"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/record"
)

// The special values of the timestamp in a ListOffsets request.
const (
	latestOffsetQuery   = -1
	earliestOffsetQuery = -2
	maxTimestampQuery   = -3
)

// firstVersionWithMaxTimestamp is the first version of ListOffsets in which a client may ask for the message with the
// latest timestamp.
const firstVersionWithMaxTimestamp = 7

// sequencePastAnyEnd is a sequence beyond the end of every partition. A read from it returns no records, only where the
// partition begins and ends.
const sequencePastAnyEnd = math.MaxInt64

// partitionExtent is the range of a partition's committed sequences.
type partitionExtent struct {
	topic                        *port.Topic
	partition                    uint16
	oldestSequence, lastSequence uint64
	committedSequence            uint64 // the last committed sequence, stable or not
	errorCode                    int16
	// readCommitted is set if lastSequence must stop before the partition's oldest open transaction.
	readCommitted bool
}

// readAndWait performs one read and waits for it.
func (c *conn) readAndWait(r *engine.Read) {
	var g engineWaitGroup
	g.Add(1)
	r.Sink = &g
	c.ensureIngress().Read(r)
	c.flushAndAwaitReads(&g)
}

// measureExtents finds where the given partitions begin and end. It skips those that already have an error.
func (c *conn) measureExtents(extents []partitionExtent) {
	var measured []*partitionExtent
	for i := range extents {
		if e := &extents[i]; e.errorCode == 0 {
			c.readExtent(e)
			measured = append(measured, e)
		}
	}
	if !c.stillLeads() {
		for _, e := range measured {
			e.errorCode = api.ErrNotLeaderOrFollower
		}
	}
}

func (c *conn) readExtent(e *partitionExtent) {
	r := engine.Read{Topic: e.topic, Partition: e.partition, From: sequencePastAnyEnd, Uncommitted: !e.readCommitted}
	c.readAndWait(&r)
	e.oldestSequence, e.lastSequence, e.committedSequence, e.errorCode =
		r.Result.Oldest, r.Result.Last, r.Extent.End, readErrorCode(r.Code)
}

func (c *conn) listOffsets(req *kmsg.ListOffsetsRequest) kmsg.Response {
	var extents []partitionExtent
	repeated := mergeListOffsetsRepeats(req)
	for i, asked := range req.Topics {
		t, code := c.topicOnLeader(asked.Topic, access.Describe)
		for _, p := range asked.Partitions {
			e := partitionExtent{topic: t, partition: api.LocalPartition(t, p.Partition)}
			e.readCommitted = req.IsolationLevel == readCommitted
			e.errorCode = c.checkPartition(t, code, p.Partition, p.CurrentLeaderEpoch)
			switch {
			case code == api.ErrTopicAuthorizationFailed:
			case repeated[partitionRef{i, p.Partition}]:
				e.errorCode = api.ErrInvalidRequest
			case p.Timestamp < maxTimestampQuery,
				p.Timestamp == maxTimestampQuery && req.Version < firstVersionWithMaxTimestamp:
				e.errorCode = api.ErrUnsupportedVersion
			}
			extents = append(extents, e)
		}
	}
	c.measureExtents(extents)
	ctx, cancel := context.WithTimeout(c.Context, slowOperationTimeout)
	defer cancel()
	resp := kmsg.NewPtrListOffsetsResponse()
	for _, asked := range req.Topics {
		out := kmsg.ListOffsetsResponseTopic{Topic: asked.Topic}
		for _, p := range asked.Partitions {
			found, code := c.findOffset(ctx, &extents[0], p.Timestamp)
			part := kmsg.NewListOffsetsResponseTopicPartition()
			part.Partition, part.ErrorCode = p.Partition, code
			if code == 0 && found.Sequence > 0 {
				part.Offset, part.Timestamp = int64(found.Sequence)-1, found.TimeMs
				part.LeaderEpoch = c.epochOfMatch(&extents[0], found)
				part.OldStyleOffsets = []int64{part.Offset}
				c.s.groupCoordinator.Lookups.NoteListed(&c.Call, extents[0].topic, p.Partition, part.Offset)
			}
			out.Partitions, extents = append(out.Partitions, part), extents[1:]
		}
		resp.Topics = append(resp.Topics, out)
	}
	return resp
}

func (c *conn) findOffset(ctx context.Context, e *partitionExtent, timestamp int64) (record.TimeMatch, int16) {
	switch {
	case e.errorCode != 0:
		return record.TimeMatch{}, e.errorCode
	case timestamp == latestOffsetQuery:
		return record.TimeMatch{Sequence: e.lastSequence + 1, TimeMs: -1}, 0
	case timestamp == earliestOffsetQuery:
		return record.TimeMatch{Sequence: e.oldestSequence, TimeMs: -1}, 0
	}
	found, code := c.findByTimestamp(ctx, e, timestamp)
	if found.Sequence > e.lastSequence && e.readCommitted {
		return record.TimeMatch{}, code
	}
	return found, code
}

// epochOfMatch returns the leader epoch to state with an offset that findOffset has found.
func (c *conn) epochOfMatch(e *partitionExtent, found record.TimeMatch) int32 {
	switch {
	case found.Epoch != 0: // the record was read
		return int32(found.Epoch + c.LeaderEpochBase())
	case found.Sequence > e.committedSequence:
		return int32(c.LeaderEpoch())
	}
	return c.EpochOfStoredOffset(e.topic)
}

// offsetForLeaderEpoch serves OffsetForLeaderEpoch, with which consumers detect truncation.
func (c *conn) offsetForLeaderEpoch(req *kmsg.OffsetForLeaderEpochRequest) kmsg.Response {
	var extents []partitionExtent
	for _, asked := range req.Topics {
		t, code := c.topicOnLeader(asked.Topic, access.Describe)
		for _, p := range asked.Partitions {
			e := partitionExtent{topic: t, partition: api.LocalPartition(t, p.Partition)}
			e.errorCode = c.checkPartition(t, code, p.Partition, p.CurrentLeaderEpoch)
			extents = append(extents, e)
		}
	}
	c.measureExtents(extents)
	ctx, cancel := context.WithTimeout(c.Context, slowOperationTimeout)
	defer cancel()
	resp := kmsg.NewPtrOffsetForLeaderEpochResponse()
	for _, asked := range req.Topics {
		out := kmsg.OffsetForLeaderEpochResponseTopic{Topic: asked.Topic}
		for _, p := range asked.Partitions {
			part := kmsg.OffsetForLeaderEpochResponseTopicPartition{
				Partition: p.Partition, ErrorCode: extents[0].errorCode, LeaderEpoch: -1, EndOffset: -1,
			}
			if part.ErrorCode == 0 && p.LeaderEpoch >= 0 && uint32(p.LeaderEpoch) <= c.LeaderEpoch() {
				var end int64
				search := epochSearch{ctx: ctx, c: c, extent: &extents[0]}
				end, part.ErrorCode = search.endOf(uint32(p.LeaderEpoch))
				if part.ErrorCode == 0 {
					part.LeaderEpoch, part.EndOffset = p.LeaderEpoch, end
				}
			}
			out.Partitions, extents = append(out.Partitions, part), extents[1:]
		}
		resp.Topics = append(resp.Topics, out)
	}
	return resp
}
