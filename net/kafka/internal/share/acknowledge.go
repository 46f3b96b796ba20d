package share

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/net/internal/workqueue"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

// sessionRequest is one request in a share session. It holds the session's mutex while it runs.
type sessionRequest struct {
	co      *Coordinator
	call    *api.Call
	session *session
}

// resolveTopic finds a topic that the caller may consume. If the topic exists but the caller has no grant for it, it
// returns both the topic and the refusal.
func (x *sessionRequest) resolveTopic(id [16]byte) (*port.Topic, refusal) {
	name := x.co.opts.TopicName(x.call, id)
	if name == "" {
		return nil, refusal{code: api.ErrUnknownTopicID}
	}
	t, r := topicFor(x.call, access.Join, name, x.session.key.group)
	if r == errTopicDenied {
		t, _ = x.call.Topic(name)
	}
	return t, refusal{code: r.code}
}

// lockDurationMs returns the shortest lock duration among the session's topics, since a response can report only one.
func (x *sessionRequest) lockDurationMs() int32 {
	shortest := x.co.opts.DefaultLease
	for i, f := range x.session.topics {
		if i == 0 || f.lockTimeout < shortest {
			shortest = f.lockTimeout
		}
	}
	return int32(shortest / time.Millisecond)
}

// pendingAck is the state of one partition's acknowledgements. Either they were refused, or they were submitted and
// waitForCommit is set.
type pendingAck struct {
	refusal       refusal
	waitForCommit func(context.Context) error
}

// submitAcks sends the acknowledgements of a partition. t and r are the results of resolveTopic.
func (x *sessionRequest) submitAcks(at partitionID, t *port.Topic, r refusal, ranges []ackRange, renews bool) pendingAck {
	if r = checkPartition(t, r, at.index); r.code == 0 {
		r = checkRanges(ranges, renews)
	}
	if r.code != 0 || len(ranges) == 0 {
		return pendingAck{refusal: r}
	}
	if f := x.session.findTopic(at.topic); f != nil && f.locks != nil {
		if renews {
			f.renewsLocks.Store(true)
		}
		if wait := f.locks.acknowledge(at.index, ranges, f.lockTimeout); wait != nil {
			return pendingAck{waitForCommit: wait}
		}
	}
	return pendingAck{refusal: errNotHeld}
}

func checkPartition(t *port.Topic, r refusal, index int32) refusal {
	if r.code == 0 && (index < 0 || index >= int32(t.Partitions)) {
		r.code = api.ErrUnknownTopicOrPartition
	}
	return r
}

// awaitResult waits until the acknowledgements are committed, and returns the result for their partition.
func (s pendingAck) awaitResult(ctx context.Context) refusal {
	if s.waitForCommit == nil {
		return s.refusal
	}
	switch err := s.waitForCommit(ctx); {
	case err == nil:
		return refusal{}
	case errors.Is(err, workqueue.ErrNotHeld):
		return errNotHeld
	default:
		return refuse(api.ErrNotLeaderOrFollower, "the acknowledgements may not have been committed: %v", err)
	}
}

func (co *Coordinator) acknowledge(c *api.Call, req *kmsg.ShareAcknowledgeRequest) kmsg.Response {
	resp := kmsg.NewPtrShareAcknowledgeResponse()
	x := sessionRequest{co: co, call: c}
	t, key, r := co.identifySession(c, req.GroupID, req.MemberID)
	switch {
	case r.code != 0:
	case req.ShareSessionEpoch == openingEpoch:
		r.code = codeInvalidSessionEpoch
	default:
		x.session, r = t.sessions.lockExisting(key, req.ShareSessionEpoch)
	}
	resp.ErrorCode, resp.ErrorMessage = r.code, r.message
	if r.code != 0 {
		return resp
	}
	defer x.session.unlock(req.ShareSessionEpoch)
	var sent []pendingAck
	for _, asked := range req.Topics {
		topic, r := x.resolveTopic(asked.TopicID)
		for _, p := range asked.Partitions {
			ranges := make([]ackRange, len(p.AcknowledgementBatches))
			for i, b := range p.AcknowledgementBatches {
				ranges[i] = ackRange{b.FirstOffset, b.LastOffset, b.AcknowledgeTypes}
			}
			sent = append(sent, x.submitAcks(partitionID{asked.TopicID, p.Partition}, topic, r, ranges, req.IsRenewAck))
		}
	}
	ctx, cancel := context.WithTimeout(t.ctx, commitWaitTimeout)
	defer cancel()
	for _, asked := range req.Topics {
		out := kmsg.ShareAcknowledgeResponseTopic{TopicID: asked.TopicID}
		for _, p := range asked.Partitions {
			r, sent = sent[0].awaitResult(ctx), sent[1:]
			out.Partitions = append(out.Partitions, kmsg.ShareAcknowledgeResponseTopicPartition{
				Partition: p.Partition, ErrorCode: r.code, ErrorMessage: r.message,
				CurrentLeader: kmsg.ShareAcknowledgeResponseTopicPartitionCurrentLeader(noLeaderHint),
			})
		}
		resp.Topics = append(resp.Topics, out)
	}
	resp.AcquisitionLockTimeoutMillis = x.lockDurationMs()
	return resp
}
