package results

// The functions of this file take a figure from a turn. It is 0 if the turn lacks it.

// MsgsPerSec is the rate of messages.
func MsgsPerSec(s *Sample) float64 { return s.MsgsPerSec }

// MBPerSec is the rate of their values.
func MBPerSec(s *Sample) float64 { return s.MBPerSec }

// CPU is the servers' CPU time in µs per message.
func CPU(s *Sample) float64 { return s.CPUSecondsPerMillion }

// CPUPerGB is the servers' CPU time in s/GB.
func CPUPerGB(s *Sample) float64 { return CPU(s) * 1000 / float64(s.Size) }

// ThreadPerGB is the CPU time of the busiest thread in s/GB.
func ThreadPerGB(s *Sample) float64 { return s.ThreadSecondsPerMillion * 1000 / float64(s.Size) }

// RSS is the servers' peak memory in MB.
func RSS(s *Sample) float64 { return float64(s.PeakRSSBytes) / 1e6 }

// Value takes one of Sample.Values.
func Value(name string) func(*Sample) float64 {
	return func(s *Sample) float64 { return s.Values[name] }
}

// Percentile takes a percentile of the latency in ms. It is 0 if the turn has too few messages for it.
func Percentile(p float64) func(*Sample) float64 {
	return latency(func(q *Quantiles) float64 { return q.latency().At(p) / 1000 })
}

func latency(f func(*Quantiles) float64) func(*Sample) float64 {
	return func(s *Sample) float64 {
		if s.Latency == nil {
			return 0
		}
		return f(s.Latency)
	}
}

// These are in µs, however few messages the turn has.
var (
	P50  = latency(func(q *Quantiles) float64 { return q.P50 })
	P99  = latency(func(q *Quantiles) float64 { return q.P99 })
	P999 = latency(func(q *Quantiles) float64 { return q.P999 })
	PMax = latency(func(q *Quantiles) float64 { return q.Max })
)
