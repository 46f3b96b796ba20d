package kafka

import (
	"errors"
	"fmt"
	"math"
	"strconv"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/wallclock"
)

// maxTimeAheadConfig is the topic config that limits how far a producer's timestamps may be ahead of the broker's
// clock. defaultMaxTimeAheadMs is Kafka's default for it.
const (
	maxTimeAheadConfig    = "message.timestamp.after.max.ms"
	defaultMaxTimeAheadMs = 60 * 60 * 1000
)

var errFutureTimestamp = errors.New("a timestamp is too far in the future")

// usesAppendTime reports whether a topic's messages carry the time at which they were stored.
func usesAppendTime(t *port.Topic) bool {
	return t.Settings.Kafka.Get("message.timestamp.type") == "LogAppendTime"
}

// checkTimeAhead returns an error if a batch's largest timestamp is further ahead of the clock than the topic's
// maxTimeAheadConfig allows. The limit exists because one message from the future closes a stream processor's windows,
// and the processor then drops the following messages as late.
func checkTimeAhead(t *port.Topic, latestMs int64, clock *wallclock.Clock) error {
	limit := maxTimeAheadMs(t)
	// The two times differ after a step of the host's clock that no peer can judge. Either may be the right one.
	now := max(clock.Now().UnixMilli(), clock.Confirmed().UnixMilli())
	if latestMs > now && latestMs-now > limit && !usesAppendTime(t) {
		return fmt.Errorf("%w: it is %d ms ahead, and the topic's %s is %d; check the producer's clock",
			errFutureTimestamp, latestMs-now, maxTimeAheadConfig, limit)
	}
	return nil
}

// maxTimeAheadMs returns the value of maxTimeAheadConfig that applies to a topic.
func maxTimeAheadMs(t *port.Topic) int64 {
	if text := t.Settings.Kafka.Get(maxTimeAheadConfig); text != "" {
		if limit, err := strconv.ParseInt(text, 10, 64); err == nil {
			return limit
		}
	}
	if t.SkipsKafkaChecks {
		return math.MaxInt64
	}
	return defaultMaxTimeAheadMs
}
