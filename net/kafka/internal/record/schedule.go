package record

import (
	"errors"
	"fmt"
	"math"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// ScheduleError refuses a batch because of the delay that one of its records asks for.
type ScheduleError struct {
	// Index counts from the batch's first record, which has 0.
	Index int
	Cause error
}

func (e *ScheduleError) Error() string {
	return fmt.Sprintf("record %d of the batch: %v", e.Index, e.Cause)
}

// Scheduler derives the schedules of a batch's messages from their headers.
type Scheduler struct {
	// NowMs is the broker's time in Unix milliseconds.
	NowMs uint64
	// Obstacle, unless nil, is why no message can be delayed.
	Obstacle error
}

// scheduleOf returns the schedule that a message's headers ask for.
//
// A DueHeader comes from a consumer that has copied a delayed message, and lets the copy keep its due time. Nobody has
// asked for that, so it yields to the other two headers and is never a reason for an error.
func (s Scheduler) scheduleOf(headers batch.Headers) (batch.Schedule, error) {
	var name, value, copiedDue []byte
	for n, v := range headers.All() {
		switch {
		case string(n) == batch.DueHeader:
			copiedDue = v
		case string(n) != batch.DelayHeader && string(n) != batch.DeliverAtHeader:
		case name == nil:
			name, value = n, v
		case string(n) != string(name):
			return batch.Schedule{}, fmt.Errorf("the header %s conflicts with %s: set only one of them", n, name)
		case string(v) != string(value):
			return batch.Schedule{}, fmt.Errorf("the header %s has different values: set it once", n)
		}
	}
	if name == nil {
		schedule, _ := s.parse(copiedDue, true)
		return schedule, nil
	}
	schedule, err := s.parse(value, string(name) == batch.DeliverAtHeader)
	if err != nil {
		return batch.Schedule{}, fmt.Errorf("the header %s is %.32q: %w", name, value, err)
	}
	return schedule, nil
}

var (
	errNotDigits = errors.New("give milliseconds in decimal digits")
	errTooFar    = fmt.Errorf("the longest delay is %d ms, which is 40 days", int64(protocol.MaxDelayMs))
)

// parse returns the schedule for a header's value, which is a point in time or a delay. After an error it is zero.
func (s Scheduler) parse(value []byte, isTime bool) (batch.Schedule, error) {
	delayMs, ok := parseDigits(value)
	var dueMs uint64
	if isTime {
		dueMs, delayMs = delayMs, delayMs-min(delayMs, s.NowMs)
	}
	switch {
	case !ok:
		return batch.Schedule{}, errNotDigits
	case delayMs > protocol.MaxDelayMs:
		return batch.Schedule{}, errTooFar
	case delayMs == 0:
		return batch.Schedule{}, nil
	case s.Obstacle != nil:
		return batch.Schedule{}, s.Obstacle
	}
	return batch.Schedule{DelayMs: uint32(delayMs), DueMs: dueMs}, nil
}

// parseDigits reads a decimal number without a sign. One that is far beyond every limit is lowered, so that it does not
// overflow.
func parseDigits(text []byte) (n uint64, ok bool) {
	const ceiling = math.MaxUint64 / 16
	for _, c := range text {
		if c < '0' || c > '9' {
			return 0, false
		}
		n = min(n*10+uint64(c-'0'), ceiling)
	}
	return n, len(text) > 0
}
