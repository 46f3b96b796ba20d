package results

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Brief describes a turn in one line of progress.
func (s *Sample) Brief() string {
	var b strings.Builder
	if s.MsgsPerSec > 0 {
		fmt.Fprintf(&b, "%s/s %s MB/s  ", Num(s.MsgsPerSec), Num(s.MBPerSec))
	}
	if s.Latency != nil {
		fmt.Fprintf(&b, "p50 %s p99 %s us", Num(s.Latency.P50), Num(s.Latency.P99))
	}
	if f := s.Fault; f != nil {
		fmt.Fprintf(&b, "  longest %s us, %d of %d faults confirmed in %.2f s, idle %.0f%%", Num(s.Latency.Max),
			f.Confirmed, f.Count, f.Seconds, s.CPU.IdlePercent())
	} else if s.CPU != nil {
		fmt.Fprintf(&b, "  broker CPU %s us/msg, idle %.0f%%", Num(CPU(s)), s.CPU.IdlePercent())
	}
	if s.Overloaded {
		b.WriteString("  " + OverloadedText)
	}
	if s.Pauses != nil {
		fmt.Fprintf(&b, "  %s %.1f%%", PausesText, s.Pauses.LostPercent())
	}
	if s.BusyDisk {
		b.WriteString("  " + BusyDiskText)
	}
	for _, k := range slices.Sorted(maps.Keys(s.Values)) {
		fmt.Fprintf(&b, "  %s %s", k, Num(s.Values[k]))
	}
	return b.String()
}

// Num prints a figure with three to four significant digits and without an exponent.
func Num(v float64) string {
	switch {
	case v == 0:
		return "-"
	case v >= 100_000:
		return fmt.Sprintf("%.0fk", v/1000)
	case v >= 100:
		return fmt.Sprintf("%.0f", v)
	case v >= 10:
		return fmt.Sprintf("%.1f", v)
	default:
		return fmt.Sprintf("%.2f", v)
	}
}

// The remarks on a turn, in the log and in reports.
const (
	OverloadedText = "overloaded"
	PausesText     = "pauses"
	BusyDiskText   = "busy disk"
)
