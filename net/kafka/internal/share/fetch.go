package share

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/workqueue"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

const (
	// maxFetchBytes bounds the records of a response, apart from an oversized first one.
	maxFetchBytes = 4 << 20
	// minFetchWait allows for the round trip to the work queue, which usually starts with the fetch.
	minFetchWait = 2 * time.Millisecond
	maxFetchWait = 20 * time.Second
	// errorWait slows down clients that repeat a refused fetch at once.
	errorWait = 100 * time.Millisecond
	// maxHoldingWait is the longest wait of a fetch whose client holds records.
	maxHoldingWait = 500 * time.Millisecond
)

// fetchRequest is a ShareFetch in progress.
type fetchRequest struct {
	sessionRequest
	req     *kmsg.ShareFetchRequest
	queues  queueAdmin
	out     *responseBuilder
	reserve func(bytes int) []byte
}

// Fetch serves ShareFetch. reserve returns an empty buffer that is valid until the response is written, or nil if it
// cannot.
func (co *Coordinator) Fetch(c *api.Call, req *kmsg.ShareFetchRequest, reserve func(bytes int) []byte) kmsg.Response {
	f := fetchRequest{sessionRequest: sessionRequest{co: co, call: c}, req: req, out: newResponse(), reserve: reserve}
	resp := kmsg.NewPtrShareFetchResponse()
	r := f.lockSession()
	if r.code == 0 {
		r = f.serve()
		resp.AcquisitionLockTimeoutMillis = f.lockMillis()
		f.session.unlock(req.ShareSessionEpoch)
		if r.code != 0 {
			f.session.close(nil)
		}
	} else if r == errNoSession && req.ShareSessionEpoch == firstEpoch {
		r, resp.AcquisitionLockTimeoutMillis = refusal{}, int32(co.opts.DefaultLease.Milliseconds())
		f.redirectToLeader()
	}
	if r.code == codeSessionLimitReached {
		co.Counters.Refused.Add(1)
		pause(c.Context, min(f.maxWait(), errorWait))
	}
	resp.ErrorCode, resp.ErrorMessage = r.code, r.text
	if r.code == 0 {
		resp.Topics = f.out.topics
	}
	return resp
}

func (f *fetchRequest) maxWait() time.Duration {
	return min(time.Duration(f.req.MaxWaitMillis)*time.Millisecond, maxFetchWait)
}

// redirectToLeader fails every partition with NOT_LEADER_OR_FOLLOWER, so that the client looks up the leader.
func (f *fetchRequest) redirectToLeader() {
	for _, t := range f.req.Topics {
		for _, p := range t.Partitions {
			f.out.fail(partitionID{t.TopicID, p.Partition}, refusal{code: api.ErrNotLeaderOrFollower})
		}
	}
	pause(f.call.Context, min(f.maxWait(), errorWait))
}

// lockSession finds or opens the request's session, and locks it.
func (f *fetchRequest) lockSession() refusal {
	req := f.req
	t, key, r := f.co.identifySession(f.call, req.GroupID, req.MemberID)
	switch {
	case r.code != 0:
	case req.IsRenewAck && req.MaxBytes|req.MinBytes|req.MaxRecords|req.MaxWaitMillis != 0:
		r = refuse(api.ErrInvalidRequest, "a request that renews locks cannot fetch: its limits must be 0")
	case req.ShareSessionEpoch != firstEpoch:
		f.session, r = t.sessions.resume(key, req.ShareSessionEpoch)
	case slices.ContainsFunc(req.Topics, hasAcknowledgements):
		r = refuse(api.ErrInvalidRequest, "a new share session has nothing to acknowledge")
	default:
		f.session, r = f.co.openSession(f.call, t, key)
	}
	return r
}

func hasAcknowledgements(t kmsg.ShareFetchRequestTopic) bool {
	return slices.ContainsFunc(t.Partitions, func(p kmsg.ShareFetchRequestTopicPartition) bool {
		return len(p.AcknowledgementBatches) > 0
	})
}

// serve acquires records while the acknowledgements are being committed. A refusal ends the session.
func (f *fetchRequest) serve() (r refusal) {
	s := f.session
	var cancel context.CancelFunc
	f.queues, cancel = s.term.newQueueAdmin(f.call, s.key.group)
	defer cancel()
	if r = f.updatePartitions(); r.code != 0 {
		return r
	}
	confirm := f.sendAcknowledgements()
	if f.req.ShareSessionEpoch != finalEpoch && f.req.MaxRecords > 0 {
		r = f.acquireRecords()
	}
	confirm()
	s.pruneTopics()
	if s.ctx.Err() != nil {
		return errNoSession
	}
	return r
}

// updatePartitions adds the request's partitions to the session, and removes the forgotten ones.
func (f *fetchRequest) updatePartitions() refusal {
	s := f.session
	for _, asked := range f.req.Topics {
		topic, r := f.resolveTopic(asked.TopicID)
		to := s.findTopic(asked.TopicID)
		if to == nil && topic != nil {
			if len(s.topics) == 2*maxTopics { // one subscription may be replacing another
				return errTooManyTopics
			}
			to = &sessionTopic{id: asked.TopicID, topic: topic, lease: f.co.opts.DefaultLease}
			s.topics = append(s.topics, to)
		}
		for _, p := range asked.Partitions {
			id := partitionID{asked.TopicID, p.Partition}
			f.out.ensurePartition(id)
			if topic != nil && p.Partition < int32(topic.Partitions) {
				to.setInSession(p.Partition, true)
			}
			if r := checkPartition(topic, r, p.Partition); r.code != 0 {
				f.out.fail(id, r)
			}
		}
	}
	for _, forgotten := range f.req.ForgottenTopicsData {
		if from := s.findTopic(forgotten.TopicID); from != nil {
			for _, index := range forgotten.Partitions {
				from.setInSession(index, false)
			}
		}
	}
	return refusal{}
}

// sendAcknowledgements returns a function that waits for their results and adds them to the response.
func (f *fetchRequest) sendAcknowledgements() (confirm func()) {
	var ids []partitionID
	var sent []pendingAck
	for _, asked := range f.req.Topics {
		topic, r := f.resolveTopic(asked.TopicID)
		for _, p := range asked.Partitions {
			ranges := make([]ackRange, len(p.AcknowledgementBatches))
			for i, b := range p.AcknowledgementBatches {
				ranges[i] = ackRange{b.FirstOffset, b.LastOffset, b.AcknowledgeTypes}
			}
			if id := (partitionID{asked.TopicID, p.Partition}); len(ranges) > 0 {
				ids, sent = append(ids, id), append(sent, f.submitAcks(id, topic, r, ranges, f.req.IsRenewAck))
			}
		}
	}
	return func() {
		for i, id := range ids {
			if r := sent[i].awaitResult(f.queues.ctx); r.code != 0 {
				p := f.out.ensurePartition(id)
				p.AcknowledgeErrorCode, p.AcknowledgeErrorMessage = r.code, r.text
			}
		}
	}
}

// acquireRecords waits for records, locks them and adds them to the response.
func (f *fetchRequest) acquireRecords() refusal {
	s := f.session
	limit := responseBudget{records: int(f.req.MaxRecords), bytes: min(int(f.req.MaxBytes), maxFetchBytes)}
	var all []*topicRecords
	for i := range s.topics {
		from := s.topics[(i+int(s.epoch))%len(s.topics)] // each comes first in turn
		switch r := f.joinQueue(from); {
		case r.code == codeSessionLimitReached:
			return r
		case r.code != 0:
			f.failTopic(from, r)
		case from.canReceive():
			h := newTopicRecords(from, limit)
			defer h.recycle()
			all = append(all, h)
		}
	}
	ctx, cancel := context.WithTimeout(s.ctx, f.waitTime())
	defer cancel()
	s.interrupt.Store(&cancel)
	receiveAny(ctx, all, limit.records)
	if s.ctx.Err() == nil {
		f.deliver(all, limit)
	}
	return refusal{}
}

// waitTime returns how long to wait for records. A client cannot acknowledge while its fetch waits, and with order per
// key the next records need those acknowledgements. So a client that holds records gets a short wait, which grows with
// the time that it has held them.
func (f *fetchRequest) waitTime() time.Duration {
	wait := f.maxWait()
	if f.out.failed {
		wait = min(wait, errorWait)
	}
	for _, from := range f.session.topics {
		if from.heldCount() > 0 {
			wait = min(wait, time.Since(from.sentAt)/4, maxHoldingWait)
		} else if from.recalled() { // the transfer may be given up
			wait = min(wait, maxHoldingWait)
		}
	}
	return max(wait, minFetchWait)
}

// joinQueue checks a topic and the grant for it. It joins the work queue once the session has all partitions, unless a
// recall prevents that.
func (f *fetchRequest) joinQueue(to *sessionTopic) refusal {
	topic, r := f.resolveTopic(to.id)
	if r.code != 0 {
		return r
	}
	to.topic = topic
	if to.worker != nil || !to.hasAllPartitions() || to.recalled() {
		return refusal{}
	}
	unlock := f.co.groupLocks.lock(f.queues.group)
	var settings metadata.GroupSettings
	if r = f.co.checkNewTopics(f.queues, access.Join, topic.Name); r.code == 0 {
		settings, r = f.co.ensureQueues(f.queues, assignedTopic{name: topic.Name})
	}
	unlock()
	if r.code == errGroupDenied.code {
		return refusal{errTopicDenied.code, r.text} // clients expect no error about the group in a partition
	} else if r.code != 0 {
		return f.retriableError(r.text)
	}
	to.recall = nil
	if settings.ByKey() {
		to.recall = &f.session.term.recall
		if !to.recall.tryRegister(to, f.session) {
			return refusal{}
		}
	}
	worker, err := f.co.opts.Queues.Join(f.queues.ctx, workqueue.Membership{
		Session: f.call.Session, ClientID: f.call.ClientID, Topic: topic.Name, Group: f.queues.group,
		Settings: settings.AppendJSON(nil),
	})
	if errors.Is(err, workqueue.ErrLimit) && f.req.ShareSessionEpoch == firstEpoch {
		return refuse(codeSessionLimitReached, "%v", err)
	} else if err != nil {
		to.leaveQueue(workqueue.Returned) // or a recall would wait for it
		return f.retriableError(new(err.Error()))
	}
	to.worker, to.locks = worker, newRecordLocks(worker, &f.co.Counters)
	to.refreshSettings(f.queues, f.co.opts.DefaultLease)
	return refusal{}
}

// retriableError returns a partition's error after which every client fetches again.
func (f *fetchRequest) retriableError(why *string) refusal {
	if !f.call.Broker.View().Writable {
		return refusal{api.ErrNotLeaderOrFollower, why}
	}
	return refusal{api.ErrKafkaStorageError, why}
}

// failTopic reports a topic's error and leaves its work queue. The next fetch joins again, unless the topic is gone.
func (f *fetchRequest) failTopic(from *sessionTopic, r refusal) {
	f.out.failTopic(from, r)
	from.leaveQueue(workqueue.Returned)
	if r.code == api.ErrUnknownTopicID {
		from.inSession = nil
	}
}

// deliver puts received records in the response, as far as they fit.
func (f *fetchRequest) deliver(all []*topicRecords, limit responseBudget) {
	for _, h := range all {
		_, r := f.resolveTopic(h.id) // the grant may have been withdrawn during the wait
		if r.code == 0 && h.err != nil {
			r = f.retriableError(new(h.err.Error()))
		}
		if r.code != 0 {
			h.trimToBudget(&responseBudget{})
			f.failTopic(h.sessionTopic, r)
		}
		if len(h.records) > 0 {
			h.refreshSettings(f.queues, f.co.opts.DefaultLease)
		}
	}
	if throttleRetries(all, holdsRecentRecords(f.session.topics)) {
		pause(f.session.ctx, f.waitTime())
		return
	}
	size := 0
	for _, h := range all {
		size += h.trimToBudget(&limit)
	}
	buf := f.reserve(size)
	if buf == nil {
		for _, h := range all {
			h.trimToBudget(&responseBudget{})
		}
		pause(f.session.ctx, min(f.maxWait(), errorWait))
		return
	}
	for _, h := range all {
		if len(h.records) > 0 {
			h.compression.observe(f.call.View.Engine, h.topic, h.records)
			buf, h.sentAt = f.out.addRecords(buf, h), time.Now()
			h.locks.acquire(h.records, h.lease)
		}
	}
}
