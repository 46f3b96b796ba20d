// Package duetime recognizes mistakes in a request for a delay, which would otherwise make a message due at once.
package duetime

import (
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"
)

var (
	errDuration     = errors.New("that looks like a duration, not a time: add the current time in Unix milliseconds")
	errSeconds      = errors.New("that looks like Unix seconds, not milliseconds: multiply it by 1000")
	errMicroseconds = errors.New("that looks like Unix microseconds, not milliseconds: divide it by 1000")
	errNanoseconds  = errors.New("that looks like Unix nanoseconds, not milliseconds: divide it by 1000000")
)

// CheckUnit returns an error if ms, which should be in Unix milliseconds, is a time from 2001 to 2286 in another unit,
// or a duration of at least a second.
func CheckUnit(ms uint64) error {
	switch {
	case 1e3 <= ms && ms < 1e9:
		return errDuration
	case 1e9 <= ms && ms < 1e10:
		return errSeconds
	case 1e15 <= ms && ms < 1e16:
		return errMicroseconds
	case 1e18 <= ms && ms < 1e19:
		return errNanoseconds
	}
	return nil
}

// clockAllowance is how far a worker's clock may lag the broker's, when it passes on a message that has just become due.
const clockAllowance = 5 * time.Second

// IsAhead reports whether text is a time in the future, in Unix milliseconds or seconds.
func IsAhead(text []byte, now time.Time) bool {
	ms, err := strconv.ParseUint(string(text), 10, 64)
	if errors.Is(CheckUnit(ms), errSeconds) {
		ms *= 1000
	}
	return err == nil && ms > uint64(now.Add(clockAllowance).UnixMilli())
}

// delayWords begin the names that queues have for a delay or a due time.
var delayWords = strings.Fields("delay deliver due schedul visible countdown eta runat run_at notbefore not_before")

// MeansDelay reports whether an unknown name was probably meant to delay a message.
func MeansDelay(name string) bool {
	return slices.ContainsFunc(delayWords, func(word string) bool {
		return len(name) >= len(word) && strings.EqualFold(name[:len(word)], word)
	})
}
