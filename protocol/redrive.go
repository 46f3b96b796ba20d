package protocol

// RedriveGroup is the consumer group on a dead-letter topic that has acknowledged the dead letters that were redriven.
const RedriveGroup = "mortarmq.redrive"
