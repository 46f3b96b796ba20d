package parse

import (
	"errors"
	"math/big"
	"strconv"
	"strings"
	"time"
)

const day = 24 * time.Hour

var errDuration = errors.New("use a number with a unit (ms, s, m, h, d or w), such as 30s, 7d or 1d12h")

// Duration parses everything that time.ParseDuration does, and also days (24 hours) and weeks, spelled-out units, upper case
// and spaces: "7d", "1d12h", "1.5 hours". Only 0 needs no unit. The result may be negative.
func Duration(s string) (time.Duration, error) {
	s = strings.TrimSpace(s)
	if d, err := time.ParseDuration(s); err == nil {
		return d, nil
	}
	s, negative := strings.CutPrefix(s, "-")
	if s == "" {
		return 0, errDuration
	}
	total := new(big.Int)
	for s != "" {
		number, name, rest := cutQuantity(s)
		if name == "M" {
			return 0, errors.New("the unit M is ambiguous: use m for minutes, or 30d for a month")
		}
		unit := durationUnit(name)
		if number == nil || unit == 0 {
			return 0, errDuration
		}
		total.Add(total, scale(number, int64(unit)))
		s = rest
	}
	if negative {
		total.Neg(total)
	}
	if !total.IsInt64() {
		return 0, ErrRange
	}
	return time.Duration(total.Int64()), nil
}

// durationUnit returns 0 for an unknown name.
func durationUnit(name string) time.Duration {
	switch strings.ToLower(name) {
	case "ns":
		return time.Nanosecond
	case "us", "µs", "μs":
		return time.Microsecond
	case "ms", "millisecond", "milliseconds":
		return time.Millisecond
	case "s", "sec", "secs", "second", "seconds":
		return time.Second
	case "m", "min", "mins", "minute", "minutes":
		return time.Minute
	case "h", "hr", "hrs", "hour", "hours":
		return time.Hour
	case "d", "day", "days":
		return day
	case "w", "week", "weeks":
		return 7 * day
	}
	return 0
}

// DurationIn parses the value of a setting whose name ends in a unit, such as lease_ms, and returns it as a count of that unit.
// It accepts a bare decimal count or a Duration. A fraction of the unit is an error, because rounding to 0 often means "off".
func DurationIn(s string, unit time.Duration) (int64, error) {
	switch n, err := strconv.ParseInt(strings.TrimSpace(s), 10, 64); {
	case err == nil:
		return n, nil
	case errors.Is(err, strconv.ErrRange):
		return 0, ErrRange
	}
	d, err := Duration(s)
	if err != nil {
		return 0, err
	}
	if d%unit != 0 {
		return 0, errors.New("use a multiple of " + unit.String())
	}
	return int64(d / unit), nil
}
