package shard

import (
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/shard/fairqueue"
)

// quietTopicResolution limits how often the shards write to the memory of their quietTopicDetector.
const quietTopicResolution = 50 * time.Millisecond

// quietTopicDetector notices a quiet topic that publishes beside a busy one on any of a leader's shards. The shards have
// separate connections, but usually share a network link, so one shard's rounds can queue in front of another's.
type quietTopicDetector struct {
	lastBusyTopic             atomic.Uint32
	busyUntil, contendedUntil atomic.Int64
}

// observe notes a publish that arrived at now. Any shard may call it.
func (d *quietTopicDetector) observe(now time.Duration, topic uint16, isBusy bool) {
	switch {
	case isBusy:
		if extendDeadline(&d.busyUntil, now+fairqueue.RecentlyBusyDuration) {
			d.lastBusyTopic.Store(uint32(topic))
		}
	case int64(now) < d.busyUntil.Load() && uint32(topic) != d.lastBusyTopic.Load():
		extendDeadline(&d.contendedUntil, now+fairqueue.ContendedDuration)
	}
}

// contended is fairqueue.Queue.Contended for all shards together.
func (d *quietTopicDetector) contended(now time.Duration) bool {
	return int64(now) < d.contendedUntil.Load()
}

func extendDeadline(deadline *atomic.Int64, to time.Duration) (extended bool) {
	if int64(to-quietTopicResolution) < deadline.Load() {
		return false
	}
	deadline.Store(int64(to))
	return true
}
