package record

import (
	"errors"
	"fmt"
	"math"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/duetime"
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
// A DueHeader comes from a consumer that has copied a delayed message, and lets the copy keep its due time. It yields
// to the other two headers, which are the producer's own choice.
func (s Scheduler) scheduleOf(headers batch.Headers) (batch.Schedule, error) {
	var name, value, copiedDue []byte
	for n, v := range headers.All() {
		switch {
		case string(n) == batch.DueHeader:
			copiedDue = v
		case batch.IsMisspelledDelay(n):
			return batch.Schedule{}, fmt.Errorf("the header %.64q is unknown: to delay a record, use %s or %s",
				n, batch.DelayHeader, batch.DeliverAtHeader)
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
		return s.copiedSchedule(copiedDue)
	}
	schedule, err := s.parse(value, string(name) == batch.DeliverAtHeader)
	if err != nil {
		return batch.Schedule{}, fmt.Errorf("the header %s is %.32q: %w", name, value, err)
	}
	return schedule, nil
}

// copiedSchedule returns the schedule for the value of a DueHeader, which is nil if there is none.
func (s Scheduler) copiedSchedule(due []byte) (batch.Schedule, error) {
	if due == nil {
		return batch.Schedule{}, nil
	}
	schedule, err := s.parse(due, true)
	if err != nil {
		return schedule, fmt.Errorf("the header %s is %.32q: %w; or remove the header to make the record due at once",
			batch.DueHeader, due, err)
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
	switch wrongUnit := duetime.CheckUnit(dueMs); {
	case !ok:
		return batch.Schedule{}, errNotDigits
	case wrongUnit != nil:
		return batch.Schedule{}, wrongUnit
	case delayMs > protocol.MaxDelayMs:
		return batch.Schedule{}, errTooFar
	case delayMs == 0:
		return batch.Schedule{}, nil
	case s.Obstacle != nil:
		return batch.Schedule{}, s.Obstacle
	}
	return batch.Schedule{DelayMs: uint32(delayMs), DueMs: dueMs}, nil
}

// parseDigits reads a decimal number without a sign. One that would overflow becomes math.MaxUint64.
func parseDigits(text []byte) (n uint64, ok bool) {
	for _, c := range text {
		switch {
		case c < '0' || c > '9':
			return 0, false
		case n >= math.MaxUint64/10:
			n = math.MaxUint64
		default:
			n = n*10 + uint64(c-'0')
		}
	}
	return n, len(text) > 0
}
