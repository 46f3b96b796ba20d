package protocol

import "strings"

// RedriveGroup is the consumer group on a dead-letter topic that has acknowledged the dead letters that were redriven.
const RedriveGroup = "mortarmq.redrive"

// TracksRedrive reports whether a group is the RedriveGroup of a dead-letter topic.
func TracksRedrive(topic, group string) bool {
	return group == RedriveGroup && strings.HasPrefix(topic, DLQPrefix)
}
