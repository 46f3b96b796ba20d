package kafka

import "github.com/mortarmq/mortarmq/engine/coord"

// usesAppendTime reports whether a topic's messages carry the time at which they were stored.
func usesAppendTime(t *coord.Topic) bool {
	return t.Settings.Kafka.Get("message.timestamp.type") == "LogAppendTime"
}
