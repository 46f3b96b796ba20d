package cluster

import (
	"fmt"
	"log/slog"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/wal"
)

// Bounds of the pause before another attempt to open the engine on a full disk. It doubles each time, because every
// attempt may write a round to the journals.
const (
	minReopenBackoff = 5 * time.Second
	maxReopenBackoff = time.Minute
)

// engineReopener opens a node's engine off the control loop, retries while the disk is full, and holds the work that
// needs the engine meanwhile. It belongs to the control loop.
type engineReopener struct {
	log       *slog.Logger
	simulated bool
	// deliverResult passes the result of an attempt to the control loop, which calls finishAttempt.
	deliverResult func(*engine.Engine, error)

	everOpened bool // an engine has been opened, or is being opened
	// createsLogs is set if the last reopening that began is the node's first opening.
	createsLogs bool
	inProgress  bool // the engine is being opened
	startedAt   time.Duration
	openEngine  func() (*engine.Engine, error)
	// closingEngine is the previous engine until it is closed. The attempt's goroutine clears it.
	closingEngine atomic.Pointer[engine.Engine]
	// waitingForSpace is set if the disk was full. The next attempt is due at retryAt, after a pause of backoff.
	waitingForSpace  bool
	retryAt, backoff time.Duration
	// postponedOutputs and afterOpen are executed once the engine is open.
	postponedOutputs []replica.Output
	afterOpen        []func()
}

// begin makes the first attempt to open the engine with open.
func (r *engineReopener) begin(now time.Duration, open func() (*engine.Engine, error)) {
	r.createsLogs = !r.everOpened
	r.everOpened, r.inProgress, r.startedAt, r.openEngine = true, true, now, open
	r.startAttempt()
}

func (r *engineReopener) startAttempt() {
	open := r.openEngine
	if r.simulated {
		r.deliverResult(open())
		return
	}
	go func() {
		runtime.LockOSThread() // open creates rings, and a ring must stay on one thread
		r.deliverResult(open())
	}()
}

// retryIfDue tries again to open the engine once the pause after a full disk is over.
func (r *engineReopener) retryIfDue(now time.Duration) {
	if r.waitingForSpace && now >= r.retryAt {
		r.waitingForSpace = false
		r.startAttempt()
	}
}

// finishAttempt records the result of an attempt. If the disk was full, it schedules another attempt and returns false.
// Otherwise the reopening is over, whether it succeeded or not, and it returns true.
func (r *engineReopener) finishAttempt(now time.Duration, err error) bool {
	if wal.NoSpace(err) {
		r.log.Error("cannot open the engine on a full disk; "+
			"this node is unavailable until that disk has free space",
			logevent.ReopenDiskFull.Attr(), "err", err)
		r.backoff = min(max(2*r.backoff, minReopenBackoff), maxReopenBackoff)
		r.waitingForSpace, r.retryAt = true, now+r.backoff
		return false
	}
	r.inProgress, r.backoff = false, 0
	return true
}

// mustIgnore reports whether the node must drop a peer's message, because a full disk has kept it from creating its
// logs. A start takes a promise as proof that the logs existed, and would report them as lost.
func (r *engineReopener) mustIgnore(m *replica.Message) bool {
	switch m.Kind {
	case replica.KindProbe, replica.KindProbeAck, replica.KindForm, replica.KindFormAck:
		return false
	default:
		return r.createsLogs && r.backoff > 0
	}
}

// isAttemptRunning reports whether an attempt to open the engine is running now.
func (r *engineReopener) isAttemptRunning() bool { return r.inProgress && !r.waitingForSpace }

// isStalled reports whether opening the engine has taken so long that the disk counts as stalled.
func (r *engineReopener) isStalled(now time.Duration) bool {
	return r.inProgress && now-r.startedAt > engine.DiskStallTimeout
}

func (r *engineReopener) postpone(o replica.Output) {
	r.postponedOutputs = append(r.postponedOutputs, o)
}

func (r *engineReopener) whenOpen(f func()) { r.afterOpen = append(r.afterOpen, f) }

// takePostponed returns and forgets the work that has waited for the engine.
func (r *engineReopener) takePostponed() (afterOpen []func(), outputs []replica.Output) {
	afterOpen, outputs = r.afterOpen, r.postponedOutputs
	r.afterOpen, r.postponedOutputs = nil, nil
	return afterOpen, outputs
}

// reopenEngine closes the engine and opens a new one.
func (n *Node) reopenEngine(logs int) {
	known := n.copyLogStartState(logs, n.reopener.everOpened)
	n.engineLeaderEpoch, n.followerReadState.leadsWithDamagedFiles = 0, false
	n.markLogsIncomplete(logs)
	n.catchupSource.reset()
	old := n.engine.Swap(nil)
	n.reopener.closingEngine.Store(old)
	n.servingEngine.Store(nil)
	var scrubbed []wal.ScrubStats // kept, because damage that a scrub finds often causes the reopening
	n.reopener.begin(n.now(), func() (*engine.Engine, error) {
		if err := n.closeEngine(old); err != nil {
			n.log.Warn("closing the engine before reopening it failed", logevent.CloseFailed.Attr(), "err", err)
		}
		if old != nil {
			scrubbed = old.Control().ScrubStats()
			failure := old.Err()
			old = nil
			n.reopener.closingEngine.Store(nil)
			if failure != nil {
				// A stalled write can fail after its leader has handed over. A failed disk must not be read again
				// before a restart, so the cause is not wrapped: even a lack of space must cause no further attempt.
				return nil, fmt.Errorf("the disk failed while the engine was closing: %s", failure.Error())
			}
		}
		if err := n.withDevice(n.dataDir().CheckStateFileExists); err != nil {
			return nil, err
		}
		return n.openEngine(logs, &known, scrubbed)
	})
}

// deliverReopenResult passes the result of opening the engine to the control loop. Any goroutine may call it.
func (n *Node) deliverReopenResult(e *engine.Engine, err error) {
	if !n.inbox.Push(nodeEvent{kind: nodeEventEngineReopened, engine: e, err: err}) {
		_ = n.closeEngine(e) // the node has ended meanwhile
	}
}

// onEngineReopened puts a new engine in place and runs the work that was postponed while it was opening.
func (n *Node) onEngineReopened(e *engine.Engine, err error) {
	if !n.reopener.finishAttempt(n.now(), err) {
		return
	}
	if err != nil {
		n.log.Error("cannot open the engine; this node is unavailable until it is repaired and restarted",
			logevent.ReopenFailed.Attr(), "err", err)
		n.fatalErr = err
		n.stateMachine.DiskFailed(n.now())
		return
	}
	n.engine.Store(e)
	// Make the new logs refuse epochs below the one that this node has promised, because the state machine assumes that
	// they already do.
	promised := n.stateMachine.State().Promised
	for _, s := range e.Control().Shards {
		s.FenceOlderEpochs(promised, false, notLeaderRefusal(n.leaderAddr.Load()), func(replica.End) {})
	}
	for log := range e.Control().Shards {
		n.cancelUnstartedCatchup(log)
	}
	afterOpen, outputs := n.reopener.takePostponed()
	for _, f := range afterOpen {
		f()
	}
	n.resumeFetchesAndCatchups()
	for _, o := range outputs {
		if n.engine.Load() != nil {
			n.executeOutput(o)
		} else {
			n.reopener.postpone(o)
		}
	}
	n.executeOutputs()
}
