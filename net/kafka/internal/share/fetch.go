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

// fetch is a ShareFetch in progress.
type fetch struct {
	exchange
	req     *kmsg.ShareFetchRequest
	queues  queues
	out     *response
	reserve func(bytes int) []byte
}

// Fetch serves ShareFetch. reserve returns an empty buffer that is valid until the response is written, or nil if it
// cannot.
func (co *Coordinator) Fetch(c *api.Call, req *kmsg.ShareFetchRequest, reserve func(bytes int) []byte) kmsg.Response {
	f := fetch{exchange: exchange{co: co, call: c}, req: req, out: newResponse(), reserve: reserve}
	resp := kmsg.NewPtrShareFetchResponse()
	r := f.begin()
	if r.code == 0 {
		r = f.serve()
		resp.AcquisitionLockTimeoutMillis = f.lockMillis()
		f.session.unlock(req.ShareSessionEpoch)
		if r.code != 0 {
			f.session.close(nil)
		}
	} else if r == errNoSession && req.ShareSessionEpoch == firstEpoch {
		r, resp.AcquisitionLockTimeoutMillis = refusal{}, int32(co.opts.DefaultLease.Milliseconds())
		f.redirect()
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

func (f *fetch) maxWait() time.Duration {
	return min(time.Duration(f.req.MaxWaitMillis)*time.Millisecond, maxFetchWait)
}

// redirect answers a client that wants a new session on a node that does not lead.
func (f *fetch) redirect() {
	for _, t := range f.req.Topics {
		for _, p := range t.Partitions {
			f.out.fail(partitionID{t.TopicID, p.Partition}, refusal{code: api.ErrNotLeaderOrFollower})
		}
	}
	pause(f.call.Context, min(f.maxWait(), errorWait))
}

// begin finds or opens the session.
func (f *fetch) begin() refusal {
	req := f.req
	t, key, r := f.co.identify(f.call, req.GroupID, req.MemberID)
	switch {
	case r.code != 0:
	case req.IsRenewAck && req.MaxBytes|req.MinBytes|req.MaxRecords|req.MaxWaitMillis != 0:
		r = refuse(api.ErrInvalidRequest, "a request that renews locks cannot fetch: its limits must be 0")
	case req.ShareSessionEpoch != firstEpoch:
		f.session, r = t.sessions.resume(key, req.ShareSessionEpoch)
	case slices.ContainsFunc(req.Topics, hasAcknowledgements):
		r = refuse(api.ErrInvalidRequest, "a new share session has nothing to acknowledge")
	default:
		f.session, r = f.co.open(f.call, t, key)
	}
	return r
}

func hasAcknowledgements(t kmsg.ShareFetchRequestTopic) bool {
	return slices.ContainsFunc(t.Partitions, func(p kmsg.ShareFetchRequestTopicPartition) bool {
		return len(p.AcknowledgementBatches) > 0
	})
}

// serve acquires records while the acknowledgements are being committed. A refusal ends the session.
func (f *fetch) serve() (r refusal) {
	s := f.session
	var cancel context.CancelFunc
	f.queues, cancel = s.term.queues(f.call, s.key.group)
	defer cancel()
	if r = f.updatePartitions(); r.code != 0 {
		return r
	}
	confirm := f.sendAcknowledgements()
	if f.req.ShareSessionEpoch != finalEpoch && f.req.MaxRecords > 0 {
		r = f.acquire()
	}
	confirm()
	if s.prune(); s.ctx.Err() != nil {
		return errNoSession
	}
	return r
}

// updatePartitions adds the request's partitions to the session, and removes the forgotten ones.
func (f *fetch) updatePartitions() refusal {
	s := f.session
	for _, asked := range f.req.Topics {
		topic, r := f.topic(asked.TopicID)
		to := s.feed(asked.TopicID)
		if to == nil && topic != nil {
			if len(s.feeds) == 2*maxTopics { // one subscription may be replacing another
				return errManyTopics
			}
			to = &feed{id: asked.TopicID, topic: topic, lease: f.co.opts.DefaultLease}
			s.feeds = append(s.feeds, to)
		}
		for _, p := range asked.Partitions {
			id := partitionID{asked.TopicID, p.Partition}
			if f.out.partition(id); topic != nil && p.Partition < int32(topic.Partitions) {
				to.want(p.Partition, true)
			}
			if r := checkPartition(topic, r, p.Partition); r.code != 0 {
				f.out.fail(id, r)
			}
		}
	}
	for _, forgotten := range f.req.ForgottenTopicsData {
		if from := s.feed(forgotten.TopicID); from != nil {
			for _, index := range forgotten.Partitions {
				from.want(index, false)
			}
		}
	}
	return refusal{}
}

// sendAcknowledgements returns a function that waits for their results and adds them to the response.
func (f *fetch) sendAcknowledgements() (confirm func()) {
	var ids []partitionID
	var sent []settlement
	for _, asked := range f.req.Topics {
		topic, r := f.topic(asked.TopicID)
		for _, p := range asked.Partitions {
			ranges := make([]ackRange, len(p.AcknowledgementBatches))
			for i, b := range p.AcknowledgementBatches {
				ranges[i] = ackRange{b.FirstOffset, b.LastOffset, b.AcknowledgeTypes}
			}
			if id := (partitionID{asked.TopicID, p.Partition}); len(ranges) > 0 {
				ids, sent = append(ids, id), append(sent, f.settle(id, topic, r, ranges, f.req.IsRenewAck))
			}
		}
	}
	return func() {
		for i, id := range ids {
			if r := sent[i].result(f.queues.ctx); r.code != 0 {
				p := f.out.partition(id)
				p.AcknowledgeErrorCode, p.AcknowledgeErrorMessage = r.code, r.text
			}
		}
	}
}

// acquire waits for records, locks them and adds them to the response.
func (f *fetch) acquire() refusal {
	s := f.session
	limit := budget{records: int(f.req.MaxRecords), bytes: min(int(f.req.MaxBytes), maxFetchBytes)}
	var all []*haul
	for i := range s.feeds {
		from := s.feeds[(i+int(s.epoch))%len(s.feeds)] // each comes first in turn
		switch r := f.connect(from); {
		case r.code == codeSessionLimitReached:
			return r
		case r.code != 0:
			f.fail(from, r)
		case from.receives():
			h := newHaul(from, limit)
			defer h.recycle()
			all = append(all, h)
		}
	}
	ctx, cancel := context.WithTimeout(s.ctx, f.waitTime())
	defer cancel()
	s.interrupt.Store(&cancel)
	if receiveAny(ctx, all, limit.records); s.ctx.Err() == nil {
		f.deliver(all, limit)
	}
	return refusal{}
}

// waitTime returns how long to wait for records. A client cannot acknowledge while its fetch waits, and with order per
// key the next records wait for just that. So a client that holds records gets its turn back soon: the longer it has
// had them, the less often.
func (f *fetch) waitTime() time.Duration {
	wait := f.maxWait()
	if f.out.failed {
		wait = min(wait, errorWait)
	}
	for _, from := range f.session.feeds {
		if from.held() > 0 {
			wait = min(wait, time.Since(from.sentAt)/4, maxHoldingWait)
		} else if from.recalled() { // the transfer may be given up
			wait = min(wait, maxHoldingWait)
		}
	}
	return max(wait, minFetchWait)
}

// connect checks a feed's topic and grant, and joins its work queue if that is due.
func (f *fetch) connect(to *feed) refusal {
	topic, r := f.topic(to.id)
	if r.code != 0 {
		return r
	}
	to.topic = topic
	if to.worker != nil || !to.complete() || to.recalled() {
		return refusal{}
	}
	unlock := f.co.changes.lock(f.queues.group)
	var settings metadata.GroupSettings
	if r = f.co.checkNewTopics(f.queues, access.Join, topic.Name); r.code == 0 {
		settings, r = f.co.prepare(f.queues, assigned{name: topic.Name})
	}
	unlock()
	if r.code == errGroupDenied.code {
		return refusal{errTopicDenied.code, r.text} // clients expect no error about the group in a partition
	} else if r.code != 0 {
		return f.unavailable(r.text)
	}
	to.recall = nil
	if settings.ByKey() {
		to.recall = &f.session.term.recall
		if !to.recall.admit(to, f.session) {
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
		to.leave(workqueue.Returned) // or a recall would wait for it
		return f.unavailable(new(err.Error()))
	}
	to.worker, to.locks = worker, newLocks(worker, &f.co.Counters)
	to.refreshSettings(f.queues, f.co.opts.DefaultLease)
	return refusal{}
}

// unavailable returns a partition's error after which every client fetches again.
func (f *fetch) unavailable(why *string) refusal {
	if !f.call.Broker.View().Writable {
		return refusal{api.ErrNotLeaderOrFollower, why}
	}
	return refusal{api.ErrKafkaStorageError, why}
}

// fail reports a feed's error and leaves its work queue. The next fetch joins again, unless the topic is gone.
func (f *fetch) fail(from *feed, r refusal) {
	f.out.failFeed(from, r)
	from.leave(workqueue.Returned)
	if r.code == api.ErrUnknownTopicID {
		from.wanted = nil
	}
}

// deliver puts received records in the response, as far as they fit.
func (f *fetch) deliver(all []*haul, limit budget) {
	for _, h := range all {
		_, r := f.topic(h.id) // the grant may have been withdrawn during the wait
		if r.code == 0 && h.err != nil {
			r = f.unavailable(new(h.err.Error()))
		}
		if r.code != 0 {
			h.trim(&budget{})
			f.fail(h.feed, r)
		}
		if len(h.records) > 0 {
			h.refreshSettings(f.queues, f.co.opts.DefaultLease)
		}
	}
	if throttle(all, holdsRecent(f.session.feeds)) {
		pause(f.session.ctx, f.waitTime())
		return
	}
	size := 0
	for _, h := range all {
		size += h.trim(&limit)
	}
	buf := f.reserve(size)
	if buf == nil {
		for _, h := range all {
			h.trim(&budget{})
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
