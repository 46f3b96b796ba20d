package bench

// The functions of this file take a figure from a turn. It is 0 if the turn lacks it.

func msgsPerSec(s *Sample) float64 { return s.MsgsPerSec }

func mbPerSec(s *Sample) float64 { return s.MBPerSec }

// cpu is the servers' CPU time in µs per message.
func cpu(s *Sample) float64 { return s.CPUSecondsPerMillion }

// cpuPerGB is the servers' CPU time in s/GB.
func cpuPerGB(s *Sample) float64 { return cpu(s) * 1000 / float64(s.Size) }

// threadPerGB is the CPU time of the busiest thread in s/GB.
func threadPerGB(s *Sample) float64 { return s.ThreadSecondsPerMillion * 1000 / float64(s.Size) }

// rss is the servers' peak memory in MB.
func rss(s *Sample) float64 { return float64(s.PeakRSSBytes) / 1e6 }

// value takes one of Sample.Values.
func value(name string) func(*Sample) float64 {
	return func(s *Sample) float64 { return s.Values[name] }
}

// percentile takes a percentile of the latency in ms. It is 0 if the turn has too few messages for it.
func percentile(p float64) func(*Sample) float64 {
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
	p50  = latency(func(q *Quantiles) float64 { return q.P50 })
	p99  = latency(func(q *Quantiles) float64 { return q.P99 })
	p999 = latency(func(q *Quantiles) float64 { return q.P999 })
	pMax = latency(func(q *Quantiles) float64 { return q.Max })
)
