package sim

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/protocol"
)

// operatorRules checks the workload of operator.go, from what its clients have seen:
//
//   - A failed job runs again only after a request to retry it.
//   - A confirmed request lasts: no leader lists its message with the old due time, or delivers it after a dead letter.
//   - A key's next job starts only after an ACK of the earlier ones, or a request to dead-letter them.
//   - Only force takes a job from its worker, and the response says so.
type operatorRules struct {
	w             *world
	shared, byKey bool
	jobs          map[place]*invoice
	// order has the jobs as they became known, so that a failure does not depend on the order of a map.
	order    []*invoice
	requests []*operatorRequest
}

// invoice is what is known of a job.
type invoice struct {
	at  place
	key byte
	// knownAt is when a client first saw it stored.
	knownAt time.Duration
	lease   *lease // of its latest delivery
	// mayHaveEnded is set once a worker has sent its ACK.
	mayHaveEnded bool
	// failed is its highest attempt with a confirmed NACK, which was sent at failedAt.
	failed   uint16
	failedAt time.Duration
	// listed is its highest count of failures in any list, which first showed that at listedAt.
	listed   uint16
	listedAt time.Duration
	// retried is a confirmed request that made it due after retriedAfter failures or more, and givenUp one that
	// dead-lettered it.
	retried, givenUp *operatorRequest
	retriedAfter     uint16
}

// operatorRequest is a RETRIES.
type operatorRequest struct {
	protocol.Retries
	askedAt time.Duration
	// askedIn is the epoch that its node had then.
	askedIn replica.Epoch
	// endedAt is 0 while it may still take effect. confirmedIn is the newest epoch at a confirmation.
	endedAt     time.Duration
	confirmedIn replica.Epoch
	harmless    bool // it has changed nothing
}

func newOperatorRules(w *world, shared, byKey bool) *operatorRules {
	return &operatorRules{w: w, shared: shared, byKey: byKey, jobs: map[place]*invoice{}}
}

func (q *operatorRequest) selects(at place) bool {
	return q.Has(protocol.RetriesAllPartitions) ||
		(q.Partition == at.partition && (q.Has(protocol.RetriesAllMessages) || q.Sequence == at.seq))
}

// precedes reports whether q, which is nil or confirmed, must be known to a leader of an epoch at a time.
func (q *operatorRequest) precedes(at time.Duration, epoch replica.Epoch) bool {
	return q != nil && q.endedAt < at && q.confirmedIn <= epoch
}

func (j *invoice) nacked(attempt uint16, sentAt time.Duration) {
	if attempt > j.failed {
		j.failed, j.failedAt = attempt, sentAt
	}
}

func (r *operatorRules) stored(at place, key byte) *invoice {
	if r.jobs[at] == nil {
		r.jobs[at] = &invoice{at: at, key: key, knownAt: r.w.now}
		r.order = append(r.order, r.jobs[at])
	}
	return r.jobs[at]
}

// mayHaveBeenAsked reports whether a request with an action may have reached a job at or after a time.
func (r *operatorRules) mayHaveBeenAsked(action protocol.RetriesAction, j *invoice, since time.Duration) bool {
	for _, q := range r.requests {
		if q.Action == action && !q.harmless && q.selects(j.at) && (q.endedAt == 0 || q.endedAt >= since) {
			return true
		}
	}
	return false
}

// mayBeOver reports whether a job may have been acknowledged or dead-lettered. Its response and its delivery can both
// be lost, so it may have failed as long as a lease before anybody knew of it.
func (r *operatorRules) mayBeOver(j *invoice) bool {
	return j.mayHaveEnded || r.mayHaveBeenAsked(protocol.RetriesDeadLetter, j, j.knownAt-deliveryLease)
}

func (r *operatorRules) delivered(at place, key byte, attempt uint16, l *lease) *invoice {
	j := r.stored(at, key)
	j.lease = l
	if j.givenUp.precedes(l.sent.at, l.sent.epoch) {
		r.w.fail("group %s gets %v although an operator has dead-lettered it", invoiceGroup, at)
	}
	if j.failed > 0 && attempt > j.failed && !r.mayHaveBeenAsked(protocol.RetriesRetry, j, j.failedAt) {
		r.w.fail("group %s gets %v an hour before its retry is due, and no operator has asked", invoiceGroup, at)
	}
	for _, earlier := range r.order {
		if r.byKey && earlier.key == key && earlier.at.seq < at.seq && !r.mayBeOver(earlier) {
			r.w.fail("group %s gets %v while %v of its key is unfinished", invoiceGroup, at, earlier.at)
		}
	}
	return j
}

func (r *operatorRules) asking(m protocol.Retries, epoch replica.Epoch) *operatorRequest {
	q := &operatorRequest{Retries: m, askedAt: r.w.now, askedIn: epoch}
	if m.Changes() {
		r.requests = append(r.requests, q)
	}
	return q
}

// refused notes an error. Most leave open whether the request takes effect.
func (r *operatorRules) refused(q *operatorRequest, err error) {
	code, _ := protocol.CodeOf(err)
	q.harmless = code == protocol.CodeMessageInFlight || code == protocol.CodeMessageNotRetrying ||
		code == protocol.CodeBackpressure || code == protocol.CodeFeatureNotEnabled
	if code == protocol.CodeMessageInFlight {
		r.w.count(runningJobKept)
	}
}

func (r *operatorRules) confirmed(q *operatorRequest, result *protocol.RetriesResult) {
	q.endedAt, q.harmless = r.w.now, result.Messages == 0
	for _, h := range r.w.hosts {
		if h.node != nil {
			q.confirmedIn = max(q.confirmedIn, h.node.Status().Epoch)
		}
	}
	q.confirmedIn = max(q.confirmedIn, q.askedIn)
	one := !q.Has(protocol.RetriesAllMessages)
	for _, j := range r.order {
		// Of all that wait, only those that were listed before are known, and none may have been with a worker.
		if !q.selects(j.at) || (!one && (j.listed == 0 || j.listedAt > q.askedAt || result.InFlight > 0)) {
			continue
		}
		switch {
		case q.Action == protocol.RetriesRetry && j.listedAt <= q.askedAt:
			j.retried, j.retriedAfter = q, j.listed
			r.w.count(retriedNow)
		case q.Action == protocol.RetriesDeadLetter && one:
			j.givenUp = q
			r.checkTaken(q, j, result.Taken)
			r.w.count(deadLetteredNow)
		}
	}
}

// checkTaken requires a confirmed dead letter to say if a worker held the job all along.
func (r *operatorRules) checkTaken(q *operatorRequest, j *invoice, taken bool) {
	switch l := j.lease; {
	case taken && !q.Has(protocol.RetriesForce):
		r.w.fail("an operator has taken %v from its worker without force", j.at)
	case taken:
		r.w.count(runningJobTaken)
	case r.shared && l != nil && l.sent.at < q.askedAt && l.sent.epoch == q.askedIn &&
		l.live(sending{at: r.w.now, epoch: q.confirmedIn}):
		r.w.fail("an operator has taken %v from its worker without being told", j.at)
	}
}

func (r *operatorRules) listed(q *operatorRequest, list []protocol.WaitingRetry) {
	waiting := map[[2]uint64]protocol.WaitingRetry{}
	for _, m := range list {
		waiting[[2]uint64{uint64(m.Partition), m.Sequence}] = m
	}
	for _, j := range r.order {
		m, waits := waiting[[2]uint64{uint64(j.at.partition), j.at.seq}]
		retried, givenUp := j.retried.precedes(q.askedAt, q.askedIn), j.givenUp.precedes(q.askedAt, q.askedIn)
		switch {
		case waits && givenUp:
			r.w.fail("%v waits for a retry although an operator has dead-lettered it", j.at)
		case waits && retried && m.Failures <= j.retriedAfter && m.DueMs != 0:
			r.w.fail("%v waits for its old due time although an operator has retried it", j.at)
		case retried && q.askedIn > j.retried.confirmedIn, givenUp && q.askedIn > j.givenUp.confirmedIn:
			r.w.count(overrideKept)
		}
		if m.Failures > j.listed {
			j.listed, j.listedAt = m.Failures, r.w.now
		}
	}
}

// checkEnd requires every job to have had an end, once the group is done.
func (r *operatorRules) checkEnd() {
	for _, j := range r.order {
		if !r.mayBeOver(j) {
			r.w.fail("group %s is done, but %v was neither acknowledged nor dead-lettered", invoiceGroup, j.at)
		}
	}
}
