package parse

import (
	"errors"
	"fmt"
	"strings"
	"time"
)

var errTime = errors.New("use a time such as 2026-01-31, '2026-01-31 12:00' or 2026-01-31T12:00:00Z, or an age such as 90m or 7d")

// Time parses an ISO 8601 date with an optional time of day and zone, or an age: a Duration before now, optionally followed by
// "ago". A value without a zone is read in now's location and reported as local, so that the caller can echo what it assumed.
// Dates such as 01/02/2026 and zone names other than UTC are ambiguous and not accepted.
func Time(s string, now time.Time) (t time.Time, local bool, err error) {
	s = strings.TrimSpace(s)
	if age, err := Duration(strings.TrimSuffix(s, " ago")); err == nil && age >= 0 {
		return now.Add(-age), false, nil
	}
	s = strings.ToUpper(s)
	if rest, ok := strings.CutSuffix(s, "UTC"); ok {
		s = rest + "Z"
	}
	for _, clock := range []string{"T15:04:05", " 15:04:05", "T15:04", " 15:04", ""} {
		for _, zone := range []string{"", "Z07:00", " Z07:00", "Z0700", " Z0700", "Z07"} {
			if clock == "" && zone != "" && !strings.HasSuffix(s, "Z") {
				continue // 2026-01-31-12:00 is more likely noon than an offset
			}
			if t, err := time.ParseInLocation(time.DateOnly+clock+zone, s, now.Location()); err == nil {
				return t, zone == "", nil
			}
		}
	}
	return time.Time{}, false, errTime
}

// clockAllowance is how far another host's clock may be ahead, for a time that was taken from it.
const clockAllowance = time.Minute

// CheckPast refuses a time in the future as a position in a topic. It is usually in the wrong zone, and would skip the
// whole backlog. The error continues a sentence that begins with the name of the value.
func CheckPast(t, now time.Time) error {
	if t.Sub(now) <= clockAllowance {
		return nil
	}
	return fmt.Errorf("is %s, which is in the future: use latest to skip every stored message", t.Format(time.RFC3339))
}
