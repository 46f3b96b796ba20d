package share

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/waits/sendwait"
	"github.com/mortarmq/mortarmq/net/internal/workqueue"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

const (
	// maxFetchBytes bounds the records of a response, apart from an oversized first one.
	maxFetchBytes = 4 << 20
	// minFetchWait is the shortest time that a fetch waits for records. It covers one round trip to the work queue,
	// which usually begins only when the fetch arrives.
	minFetchWait = 2 * time.Millisecond
	maxFetchWait = 20 * time.Second
	// errorResponseDelay is how long the response to a failed fetch may be delayed. It slows down clients that repeat
	// such a fetch at once.
	errorResponseDelay = 100 * time.Millisecond
	// maxWaitWhileHolding is the longest time that a fetch waits for records while its client holds unacknowledged
	// ones.
	maxWaitWhileHolding = 500 * time.Millisecond
)

// fetchRequest is a ShareFetch in progress.
type fetchRequest struct {
	sessionRequest
	req           *kmsg.ShareFetchRequest
	queueAdmin    queueAdmin
	response      *responseBuilder
	reserveBuffer func(bytes int) []byte
	sendTimer     *sendwait.Response
}

// Fetch serves ShareFetch. It calls reserve to get the memory for the records. reserve returns an empty buffer that is
// valid until the response is written, or nil if there is not enough memory. The records are added to timer, which may
// be nil.
func (co *Coordinator) Fetch(
	c *api.Call, req *kmsg.ShareFetchRequest, timer *sendwait.Response, reserve func(bytes int) []byte,
) kmsg.Response {
	f := fetchRequest{sessionRequest: sessionRequest{co: co, call: c}, req: req,
		response: newResponse(), reserveBuffer: reserve, sendTimer: timer}
	resp := kmsg.NewPtrShareFetchResponse()
	r := f.lockSession()
	if r.code == 0 {
		r = f.serve()
		resp.AcquisitionLockTimeoutMillis = f.lockDurationMs()
		f.session.unlock(req.ShareSessionEpoch)
		if r.code != 0 {
			f.session.close(nil)
		}
	} else if r == errNoSession && req.ShareSessionEpoch == openingEpoch {
		r, resp.AcquisitionLockTimeoutMillis = refusal{}, int32(co.opts.DefaultLease.Milliseconds())
		f.redirectToLeader()
	}
	if r.code == codeSessionLimitReached {
		co.Counters.RefusedAtLimit.Add(1)
		sleep(c.Context, min(f.maxWait(), errorResponseDelay))
	}
	resp.ErrorCode, resp.ErrorMessage = r.code, r.message
	if r.code == 0 {
		resp.Topics = f.response.topics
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
			f.response.fail(partitionID{t.TopicID, p.Partition}, refusal{code: api.ErrNotLeaderOrFollower})
		}
	}
	sleep(f.call.Context, min(f.maxWait(), errorResponseDelay))
}

// lockSession finds or opens the request's session, and locks it.
func (f *fetchRequest) lockSession() refusal {
	req := f.req
	t, key, r := f.co.identifySession(f.call, req.GroupID, req.MemberID)
	switch {
	case r.code != 0:
	case req.IsRenewAck && req.MaxBytes|req.MinBytes|req.MaxRecords|req.MaxWaitMillis != 0:
		r = refuse(api.ErrInvalidRequest, "a request that renews locks cannot fetch: its limits must be 0")
	case req.ShareSessionEpoch != openingEpoch:
		f.session, r = t.sessions.lockExisting(key, req.ShareSessionEpoch)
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

// serve submits the request's acknowledgements, and acquires new records while those are being committed. If it returns
// a refusal, the caller ends the session.
func (f *fetchRequest) serve() (r refusal) {
	s := f.session
	var cancel context.CancelFunc
	f.queueAdmin, cancel = s.term.newQueueAdmin(f.call, s.key.group)
	defer cancel()
	if r = f.updatePartitions(); r.code != 0 {
		return r
	}
	confirm := f.sendAcknowledgements()
	if f.req.ShareSessionEpoch != closingEpoch && f.req.MaxRecords > 0 {
		r = f.acquireRecords()
	}
	f.sendTimer.Blame(sendwait.Batching)
	confirm()
	f.sendTimer.Blame(sendwait.Acknowledgements)
	s.leaveUnneededQueues()
	if s.ctx.Err() != nil {
		return errNoSession
	}
	return r
}

// updatePartitions adds the request's partitions to the session, and removes those that the request lists as forgotten.
func (f *fetchRequest) updatePartitions() refusal {
	s := f.session
	for _, asked := range f.req.Topics {
		topic, r := f.resolveTopic(asked.TopicID)
		to := s.findTopic(asked.TopicID)
		if to == nil && topic != nil {
			if len(s.topics) == 2*maxTopics { // twice the limit, as one subscription may be replacing another
				return errTooManyTopics
			}
			to = &sessionTopic{id: asked.TopicID, topic: topic, lockTimeout: f.co.opts.DefaultLease}
			s.topics = append(s.topics, to)
		}
		for _, p := range asked.Partitions {
			id := partitionID{asked.TopicID, p.Partition}
			f.response.ensurePartition(id)
			if topic != nil && p.Partition < int32(topic.Partitions) {
				to.setInSession(p.Partition, true)
			}
			if r := checkPartition(topic, r, p.Partition); r.code != 0 {
				f.response.fail(id, r)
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

// sendAcknowledgements submits the request's acknowledgements. It returns a function that waits for their results and
// adds any errors to the response.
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
			if r := sent[i].awaitResult(f.queueAdmin.ctx); r.code != 0 {
				p := f.response.ensurePartition(id)
				p.AcknowledgeErrorCode, p.AcknowledgeErrorMessage = r.code, r.message
			}
		}
	}
}

// acquireRecords waits for records, locks them and adds them to the response.
func (f *fetchRequest) acquireRecords() refusal {
	s := f.session
	limit := responseBudget{recordsLeft: int(f.req.MaxRecords), bytesLeft: min(int(f.req.MaxBytes), maxFetchBytes)}
	var all []*topicRecords
	for i := range s.topics {
		from := s.topics[(i+int(s.nextEpoch))%len(s.topics)] // rotate, so that each topic is first in turn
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
	ctx, cancel := context.WithTimeout(s.ctx, f.recordWaitTime())
	defer cancel()
	s.cancelFetchWait.Store(&cancel)
	receiveAny(ctx, all, limit.recordsLeft)
	if s.ctx.Err() == nil {
		f.deliver(all, limit)
	}
	return refusal{}
}

// recordWaitTime returns how long to wait for records. A client cannot acknowledge while its fetch waits, and with
// order per key the next records are not delivered until it does. So a client that holds records gets a short wait,
// which grows with the time that it has held them.
func (f *fetchRequest) recordWaitTime() time.Duration {
	wait := f.maxWait()
	if f.response.hasError {
		wait = min(wait, errorResponseDelay)
	}
	for _, from := range f.session.topics {
		if from.lockedRecordCount() > 0 {
			wait = min(wait, time.Since(from.lastSentAt)/4, maxWaitWhileHolding)
		} else if from.isRecalled() { // check again soon, because the leader transfer may be cancelled
			wait = min(wait, maxWaitWhileHolding)
		}
	}
	return max(wait, minFetchWait)
}

// joinQueue checks that the topic still exists and that the caller may consume it. It then joins the topic's work
// queue, once the session has all the topic's partitions. It does not join while a workerRecall keeps workers out
// before a leader transfer or a stop.
func (f *fetchRequest) joinQueue(to *sessionTopic) refusal {
	topic, r := f.resolveTopic(to.id)
	if r.code != 0 {
		return r
	}
	to.topic = topic
	if to.worker != nil || !to.hasAllPartitions() || to.isRecalled() {
		return refusal{}
	}
	unlock := f.co.groupLocks.lock(f.queueAdmin.group)
	var settings metadata.GroupSettings
	if r = f.co.checkNewTopics(f.queueAdmin, access.Join, topic.Name); r.code == 0 {
		settings, r = f.co.ensureQueues(f.queueAdmin, assignedTopic{name: topic.Name})
	}
	unlock()
	if r.code == errGroupDenied.code {
		return refusal{errTopicDenied.code, r.message} // clients do not expect a group's error code in a partition
	} else if r.code != 0 {
		return f.retriableRefusal(r.message)
	}
	to.recall = nil
	if settings.ByKey() || settings.MaxInFlight > 0 {
		to.recall = &f.session.term.recall
		if !to.recall.tryRegister(to, f.session) {
			return refusal{}
		}
	}
	worker, err := f.co.opts.Queues.Join(f.queueAdmin.ctx, workqueue.Membership{
		Session: f.call.Session, ClientID: f.call.ClientID, Topic: topic.Name, Group: f.queueAdmin.group,
		Settings: settings.AppendJSON(nil),
	})
	if errors.Is(err, workqueue.ErrLimit) && f.req.ShareSessionEpoch == openingEpoch {
		return refuse(codeSessionLimitReached, "%v", err)
	} else if err != nil {
		to.leaveQueue(workqueue.Returned) // unregister, or a workerRecall would wait for this topic forever
		return f.retriableRefusal(new(err.Error()))
	}
	to.worker, to.locks = worker, newRecordLocks(worker, &f.co.Counters)
	to.refreshSettings(f.queueAdmin, f.co.opts.DefaultLease)
	return refusal{}
}

// retriableRefusal returns an error for a partition, with a code on which all clients retry the fetch.
func (f *fetchRequest) retriableRefusal(why *string) refusal {
	if !f.call.Broker.View().Writable {
		return refusal{api.ErrNotLeaderOrFollower, why}
	}
	return refusal{api.ErrKafkaStorageError, why}
}

// failTopic reports a topic's error and leaves its work queue. The next fetch joins again, unless the topic is gone.
func (f *fetchRequest) failTopic(from *sessionTopic, r refusal) {
	f.response.failTopic(from, r)
	from.leaveQueue(workqueue.Returned)
	if r.code == api.ErrUnknownTopicID {
		from.partitionInSession = nil
	}
}

// deliver adds the received records to the response and locks them. Records that do not fit go back to their queues.
func (f *fetchRequest) deliver(all []*topicRecords, limit responseBudget) {
	for _, h := range all {
		_, r := f.resolveTopic(h.id) // the grant may have been withdrawn during the wait
		if r.code == 0 && h.err != nil {
			r = f.retriableRefusal(new(h.err.Error()))
		}
		if r.code != 0 {
			h.trimToBudget(&responseBudget{})
			f.failTopic(h.sessionTopic, r)
		}
		if len(h.records) > 0 {
			h.refreshSettings(f.queueAdmin, f.co.opts.DefaultLease)
		}
	}
	if throttleRetries(all, holdsRecentRecords(f.session.topics)) {
		sleep(f.session.ctx, f.recordWaitTime())
		return
	}
	size := 0
	for _, h := range all {
		size += h.trimToBudget(&limit)
	}
	buf := f.reserveBuffer(size)
	if buf == nil {
		for _, h := range all {
			h.trimToBudget(&responseBudget{})
		}
		sleep(f.session.ctx, min(f.maxWait(), errorResponseDelay))
		return
	}
	for _, h := range all {
		if len(h.records) > 0 {
			h.codecSampler.sampleIfDue(f.call.View.Engine, h.topic, h.records)
			buf, h.lastSentAt = f.response.addRecords(buf, h), time.Now()
			f.startTimer(h)
			h.locks.acquire(h.records, h.lockTimeout)
		}
	}
}

func (f *fetchRequest) startTimer(h *topicRecords) {
	if f.sendTimer == nil {
		return
	}
	for i := range h.records {
		r := &h.records[i]
		f.sendTimer.AddIfFresh(h.topic.Name, r.Attempt, time.UnixMilli(r.StoredAtMs), r.ReceivedAt)
	}
}
