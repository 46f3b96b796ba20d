package sim

import (
	"cmp"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
)

// The rule of progress: while a group has a worker, a due message that no order holds back is delivered within
// progressBound. Suspects take turns, so of those that are due only one has to be, within suspectBound. The rule knows
// only what the clients have seen.
const (
	progressBound = 2 * time.Second
	suspectBound  = 3 * time.Second
	// handoverBound is how long a new leader may keep a group with order per key waiting for its former members.
	handoverBound = 5 * time.Second
)

// Situations of that rule.
const (
	passedSuspects = "message delivered while suspects were waiting"
	passedExpired  = "message delivered after a failed one of its key had expired"
	culpritAlone   = "task crashed its worker on its last attempt"
	resequenced    = "retry delivered to a partition's new owner"
)

type taskStage uint8

const (
	taskWaiting taskStage = iota
	taskRunning
	// taskInDoubt: a response or the leader was lost, so it may be waiting or ended until it is delivered again.
	taskInDoubt
	taskDeadLettered // its last attempt was lost, which no response confirms
	taskEnded
)

// taskState is the state of a task in one group.
type taskState struct {
	*task
	index int
	stage taskStage
	// Of its latest delivery.
	worker   *session
	attempt  uint16
	answered bool

	suspect bool
	dueAt   time.Duration
	// readySince is since when it could have been delivered, or 0.
	readySince time.Duration
}

// progressRule checks one group.
type progressRule struct {
	w               *world
	name            string
	shared, ordered bool
	attempts        uint16
	maxAge          time.Duration
	states          []*taskState

	epoch        replica.Epoch
	excusedUntil time.Duration
	// suspectAt is when a suspect was last delivered, and restartedAt when a crashed worker last came back.
	suspectAt, restartedAt time.Duration
}

// expired reports whether the broker may have skipped a task for its age.
func (r *progressRule) expired(t *taskState) bool {
	return r.maxAge > 0 && t.stage != taskRunning && !r.w.early(r.w.now+time.Millisecond, t.sentAt, r.maxAge)
}

// mayHold reports whether a task that counts as expired may not be so by a broker whose time is behind.
func (r *progressRule) mayHold(t *taskState) bool {
	return t.stored && t.stage < taskDeadLettered && r.w.now < t.sentAt+r.maxAge+r.w.tolerance(t.sentAt)-time.Millisecond
}

// order returns what a task shares with those that it may hold back.
func (r *progressRule) order(t *taskState) int {
	switch {
	case !r.ordered:
		return t.index
	case r.shared:
		return t.key
	}
	return t.partition()
}

// check applies the rule. staffed says whether a worker is connected to a serving leader.
func (r *progressRule) check(staffed bool) {
	now, held := r.w.now, map[int]bool{}
	// A task that expires while it is ready passes its wait on. Otherwise a key could lose one after the other.
	inherited := map[int]time.Duration{}
	for _, t := range r.states {
		if r.expired(t) && t.readySince != 0 && !t.suspect {
			inherited[r.order(t)] = t.readySince
		}
		if !t.stored || t.stage >= taskDeadLettered || r.expired(t) {
			t.readySince = 0
			held[r.order(t)] = held[r.order(t)] || r.mayHold(t)
			continue
		}
		switch {
		case !staffed || t.stage != taskWaiting || now < max(t.dueAt, r.excusedUntil) || held[r.order(t)]:
			t.readySince = 0
		case t.readySince == 0:
			t.readySince = cmp.Or(inherited[r.order(t)], now)
		case t.suspect && now > max(t.readySince, r.suspectAt)+suspectBound:
			r.w.fail("group %s gets no suspect for %v, although task %d is one", r.name, suspectBound, t.index)
		case !t.suspect && now > t.readySince+progressBound:
			r.w.fail("group %s makes no progress: task %d has been ready for %v%s",
				r.name, t.index, now-t.readySince, r.circumstances(t))
		}
		held[r.order(t)] = true
	}
}

func (r *progressRule) circumstances(t *taskState) string {
	switch {
	case r.followsExpired(t):
		return ", behind one that has expired"
	case r.suspectAt > t.readySince:
		return ", while suspects were delivered"
	}
	return ""
}

// followsExpired reports whether an earlier task of t's order has expired, and its retry is not due yet.
func (r *progressRule) followsExpired(t *taskState) bool {
	for _, o := range r.states[:t.index] {
		if r.order(o) == r.order(t) && o.stage == taskWaiting && r.expired(o) && o.dueAt > r.w.now {
			return true
		}
	}
	return false
}

// sawEpoch notes who leads. A new leader ends all leases, and may not know of the latest lost ones.
func (r *progressRule) sawEpoch(epoch replica.Epoch) {
	if r.epoch != 0 && epoch > r.epoch {
		for _, t := range r.states {
			if t.stage == taskRunning || t.stage == taskDeadLettered {
				t.stage = taskInDoubt
			}
			t.dueAt += r.w.tolerance(t.sentAt) // a retry is now due by another node's time
		}
		r.restartedAt = 0
		if r.shared && r.ordered {
			r.excusedUntil = r.w.now + handoverBound
		}
	}
	r.epoch = max(r.epoch, epoch)
}

// delivered notes and checks a delivery.
func (r *progressRule) delivered(t *taskState, to *session, attempt uint16) {
	if r.followsExpired(t) {
		r.w.count(passedExpired)
	}
	if r.awaitedOwner(t) {
		r.w.count(resequenced)
	}
	for _, o := range r.states {
		if o.suspect && o.readySince != 0 && attempt == 1 {
			r.w.count(passedSuspects)
		}
		if o.index < t.index && o.partition() == t.partition() && r.awaitedOwner(o) && r.awaitedOwner(t) {
			r.w.fail("group %s: a new owner gets task %d before task %d, and both were due", r.name, t.index, o.index)
		}
	}
	if attempt == r.attempts {
		r.suspectAt = r.w.now
	}
	t.stored, t.stage, t.readySince = true, taskRunning, 0
	t.worker, t.attempt, t.answered = to, attempt, false
}

// awaitedOwner reports whether a task's retry was due when its partition's owner came back.
func (r *progressRule) awaitedOwner(t *taskState) bool {
	const rounding = 50 * time.Millisecond
	return !r.shared && t.stage == taskWaiting && t.attempt > 0 && !t.suspect && !r.expired(t) &&
		t.dueAt+rounding < r.restartedAt
}

// failed notes a failed attempt.
func (r *progressRule) failed(t *taskState, delay time.Duration, crashed bool) {
	t.stage, t.dueAt, t.suspect = taskWaiting, r.w.now+delay, crashed && t.attempt+1 == r.attempts
	if t.attempt == r.attempts {
		t.stage = taskDeadLettered
	}
}

// lost notes that a worker has crashed, which must not cost a task that succeeds its last attempt.
func (r *progressRule) lost(worker *session) {
	for _, t := range r.states {
		if t.stage != taskRunning || t.worker != worker {
			continue
		}
		switch r.failed(t, taskRetry, true); {
		case t.answered:
			t.stage = taskInDoubt
		case t.stage == taskDeadLettered && t.kind == taskSucceeds:
			r.w.fail("group %s: task %d loses its last attempt to the crash of another", r.name, t.index)
		case t.stage == taskDeadLettered && t.kind == taskCrashes:
			r.w.count(culpritAlone)
		}
	}
}
