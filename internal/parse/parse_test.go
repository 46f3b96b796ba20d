package parse

import (
	"math"
	"strconv"
	"strings"
	"testing"
	"time"
)

var durations = map[string]time.Duration{
	"0": 0, "0d": 0, "90s": 90 * time.Second, "7d": 168 * time.Hour, "1d12h": 36 * time.Hour, "1.5d": 36 * time.Hour,
	".5d": 12 * time.Hour, " 1d 12h\r": 36 * time.Hour, "2 Weeks": 336 * time.Hour, "30S": 30 * time.Second,
	"5min": 5 * time.Minute, "-1d1h": -25 * time.Hour, "010d": 240 * time.Hour, "106751d": 106751 * 24 * time.Hour,
}

func wantError(t *testing.T, input string, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("%q: error %v, want one with %q", input, err, want)
	}
}

func TestDuration(t *testing.T) {
	for s, want := range durations {
		if got, err := Duration(s); got != want || err != nil {
			t.Errorf("%q = %v, %v; want %v", s, got, err, want)
		}
	}
	for s, want := range map[string]string{"": "unit", "-": "unit", "30": "unit", "d": "unit", "1d12": "unit", "1,5h": "unit",
		"1y": "unit", "1d-1h": "unit", "1M": "ambiguous", "106752d": "too large", "106751d24h": "too large"} {
		_, err := Duration(s)
		wantError(t, s, err, want)
	}
}

func TestDurationIn(t *testing.T) {
	for s, want := range map[string]int64{"250": 250, "30s": 30_000, "1d": 86_400_000, "-1": -1} {
		if got, err := DurationIn(s, time.Millisecond); got != want || err != nil {
			t.Errorf("%q = %v, %v; want %v", s, got, err, want)
		}
	}
	for s, want := range map[string]string{"500us": "multiple of 1ms", "1.5": "unit", "9223372036854775808": "too large"} {
		_, err := DurationIn(s, time.Millisecond)
		wantError(t, s, err, want)
	}
}

var sizes = map[string]uint64{
	"0": 0, "0GiB": 0, "4096": 4096, "64MiB": 67_108_864, "64 mib": 67_108_864, "64Mi": 67_108_864, "64MB": 64_000_000,
	"1.5GiB": 1_610_612_736, "0.1KiB": 102, "12 bytes": 12, "18446744073709551615B": math.MaxUint64,
}

func TestSize(t *testing.T) {
	for s, want := range sizes {
		if got, err := Size(s); got != want || err != nil {
			t.Errorf("%q = %v, %v; want %v", s, got, err, want)
		}
	}
	for s, want := range map[string]string{"": "bytes", "-1": "bytes", "1.5": "bytes", "0.5B": "bytes", "0x": "bytes", "1,000": "bytes",
		"1GiB1MiB": "bytes", "64m": "use MiB", "16384PiB": "too large", "18446744073709551616": "too large"} {
		_, err := Size(s)
		wantError(t, s, err, want)
	}
}

var now = time.Date(2026, 12, 25, 12, 0, 0, 0, time.FixedZone("", 2*3600))

var times = []struct {
	input, utc string
	local      bool
}{
	{"2026-12-24", "2026-12-23T22:00:00Z", true},
	{"2026-12-24 9:30", "2026-12-24T07:30:00Z", true},
	{"2026-12-24T09:30:15.25", "2026-12-24T07:30:15.25Z", true},
	{"2026-12-24t09:30:15z", "2026-12-24T09:30:15Z", false},
	{"2026-12-24 UTC", "2026-12-24T00:00:00Z", false},
	{"2026-12-24 09:30:15 -0500", "2026-12-24T14:30:15Z", false},
	{"2026-12-24 09:30:15+01", "2026-12-24T08:30:15Z", false},
	{"7d", "2026-12-18T10:00:00Z", false},
	{"2 hours ago", "2026-12-25T08:00:00Z", false},
}

func TestTime(t *testing.T) {
	for _, c := range times {
		got, local, err := Time(c.input, now)
		if got.UTC().Format(time.RFC3339Nano) != c.utc || local != c.local || err != nil {
			t.Errorf("%q = %v, %v, %v; want %v, %v", c.input, got.UTC(), local, err, c.utc, c.local)
		}
	}
	for _, s := range []string{"", "-1h", "01/02/2026", "2026-02-30", "2026-12-24 09:30 CST", "2026-12-24-12:00", "1766570400"} {
		_, _, err := Time(s, now)
		wantError(t, s, err, "use a time")
	}
}

// An accepted duration survives printing, and a leading "0d" changes nothing beyond the standard library's float rounding.
func FuzzDuration(f *testing.F) {
	for s := range durations {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		d, err := Duration(s)
		if err != nil {
			return
		}
		if again, err := Duration("0d" + d.Abs().String()); again != d.Abs() || err != nil {
			t.Fatalf("%q = %v, which parses as %v, %v", s, d, again, err)
		}
		if exact, err := Duration("0d" + s); err == nil && (exact-d).Abs() > time.Duration(len(s)) {
			t.Fatalf("%q = %v, but %v after 0d", s, d, exact)
		}
	})
}

// An accepted size survives printing, and is 0 only if all its digits are.
func FuzzSize(f *testing.F) {
	for s := range sizes {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		n, err := Size(s)
		if err != nil {
			return
		}
		again, err := Size(strconv.FormatUint(n, 10) + "B")
		if again != n || err != nil || (n != 0) != strings.ContainsAny(s, "123456789") {
			t.Fatalf("%q = %d, which parses as %d, %v", s, n, again, err)
		}
	})
}

// RFC 3339 keeps its meaning, and exactly the times reported as local depend on the location.
func FuzzTime(f *testing.F) {
	for _, c := range times {
		f.Add(c.input)
	}
	f.Fuzz(func(t *testing.T, s string) {
		got, local, err := Time(s, now)
		if want, stdErr := time.Parse(time.RFC3339Nano, s); stdErr == nil && (err != nil || !got.Equal(want)) {
			t.Fatalf("%q = %v, %v; want %v", s, got, err, want)
		}
		if inUTC, _, _ := Time(s, now.UTC()); inUTC.Equal(got) == local {
			t.Fatalf("%q = %v, and %v in UTC, but local is %v", s, got, inUTC, local)
		}
	})
}
