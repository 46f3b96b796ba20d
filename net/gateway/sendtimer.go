package gateway

import (
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/waits/sendwait"
)

// StartTimer adds to timer, which may be nil, the messages of a topic that have just been received for a response.
func StartTimer(timer *sendwait.Response, topic string, messages []*client.Message) {
	if timer == nil {
		return
	}
	now := time.Now()
	for _, m := range messages {
		timer.AddIfFresh(topic, m.Attempt, m.StoredAt(), now)
	}
}
