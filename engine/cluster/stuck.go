package cluster

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/shard"
)

// shardRefusalGracePeriod is how long the shards have to refuse their waiting requests after the node has stopped
// serving.
const shardRefusalGracePeriod = 500 * time.Millisecond

// OnRequestsStuck registers a callback for requests that are stuck behind a blocked disk write. When the node stops
// serving, each shard should refuse its waiting requests. If a shard has not done so after 500 ms, f is called. A
// listener should then end its waiting requests itself. Their outcome is unknown: the engine still owns them, and
// completes them if the write returns.
//
// f runs on the control loop, at most once each time that serving stops, and must not block. Any goroutine may call
// OnRequestsStuck.
func (n *Node) OnRequestsStuck(f func()) {
	n.refusalWatchdog.mu.Lock()
	defer n.refusalWatchdog.mu.Unlock()
	n.refusalWatchdog.stuckRequestCallbacks = append(n.refusalWatchdog.stuckRequestCallbacks, f)
}

// shardRefusalWatchdog notices when a shard fails to refuse its waiting requests after the node has stopped serving.
// See Node.OnRequestsStuck.
type shardRefusalWatchdog struct {
	pendingShardCount atomic.Int32  // shards that have yet to refuse
	deadline          time.Duration // 0 outside a grace period; belongs to the control loop

	mu                    sync.Mutex
	stuckRequestCallbacks []func()
}

// startGracePeriod starts the grace period of shards that were just asked to refuse their waiting requests.
func (w *shardRefusalWatchdog) startGracePeriod(now time.Duration, shards shard.Set) {
	w.deadline = now + shardRefusalGracePeriod
	w.pendingShardCount.Add(int32(len(shards)))
	for _, s := range shards {
		s.RunAfterResponsesFlushed(func() { w.pendingShardCount.Add(-1) })
	}
}

// notifyIfOverdue calls the listeners if the grace period has ended with a shard still pending.
func (w *shardRefusalWatchdog) notifyIfOverdue(now time.Duration) {
	if w.deadline == 0 || now < w.deadline {
		return
	}
	w.deadline = 0
	if w.pendingShardCount.Load() == 0 {
		return
	}
	w.mu.Lock()
	listeners := w.stuckRequestCallbacks
	w.mu.Unlock()
	for _, f := range listeners {
		f()
	}
}
