package batch

import "github.com/mortarmq/mortarmq/internal/duetime"

// The headers that say when a message is due. Their values are decimal digits.
const (
	// DelayHeader holds a delay in milliseconds. Kafka producers set it, and so does the broker in the dead letter of
	// an undecided transaction.
	DelayHeader = "mortarmq-delay-ms"
	// DeliverAtHeader holds the due time that a Kafka producer asks for, in Unix milliseconds.
	DeliverAtHeader = "mortarmq-deliver-at-ms"
	// DueHeader tells Kafka consumers when a delayed message is due, in Unix milliseconds.
	DueHeader = "mortarmq-due-ms"
)

// Schedule says when a published message is due. The zero value means at once.
type Schedule struct {
	// DelayMs is at most protocol.MaxDelayMs.
	DelayMs uint32
	// DueMs, unless 0, is the time in Unix milliseconds that DelayMs was computed for; see protocol.PubFlagDue.
	DueMs uint64
}

func isDelayRequest(name []byte) bool {
	return string(name) == DelayHeader || string(name) == DeliverAtHeader
}

func isScheduleHeader(name []byte) bool { return isDelayRequest(name) || string(name) == DueHeader }

// IsMisspelledDelay reports whether a name looks like that of a header which delays a message, but is none of them.
func IsMisspelledDelay(name []byte) bool {
	const maxCompared = 32 // a string of this size needs no allocation
	return isReservedName(name) && !isScheduleHeader(name) &&
		duetime.MeansDelay(string(name[reservedPrefixLen:min(len(name), maxCompared)]))
}

// RequestsDelay reports whether the list has a DelayHeader or a DeliverAtHeader.
func (h Headers) RequestsDelay() bool {
	for name := range h.All() {
		if isDelayRequest(name) {
			return true
		}
	}
	return false
}

// ReplaceSchedule returns a valid list without the headers that say when a message is due. Unless due is nil, the
// result ends with a DueHeader of that value. h must have no excess headers. The result is built in buf, which must not
// overlap h.
func (h Headers) ReplaceSchedule(buf, due []byte) Headers {
	count := 0
	if due != nil {
		count++
	}
	for name := range h.All() {
		if !isScheduleHeader(name) {
			count++
		}
	}
	if count == 0 {
		return buf[:0]
	}
	buf = AppendHeaderCount(buf[:0], count)
	for name, value := range h.All() {
		if !isScheduleHeader(name) {
			buf = appendBytes(appendBytes(buf, name), value)
		}
	}
	if due != nil {
		buf = AppendHeader(buf, DueHeader, due)
	}
	return buf
}
