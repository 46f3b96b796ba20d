package doctor

import (
	"cmp"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// A pause is a sleep of pauseProbe that ends more than shortestPause late.
	pauseProbe    = time.Millisecond
	shortestPause = 4 * time.Millisecond
	// Pauses without a period are a problem if one is as long as a stalled flush, or if they take so much of the time.
	pausedShare = 0.05
	// A period is at least shortestPeriod, which excludes the scheduler's tick, and is seen leastRepeats times.
	shortestPeriod = 20 * time.Millisecond
	leastRepeats   = 4
)

// span is a time during a measurement, counted from its start.
type span struct{ from, to time.Duration }

func (s span) length() time.Duration { return s.to - s.from }

// outside returns how much of s is not covered by others, which are in order and do not overlap.
func (s span) outside(others []span) time.Duration {
	left := s.length()
	i, _ := slices.BinarySearchFunc(others, s.from, func(o span, t time.Duration) int { return cmp.Compare(o.to, t) })
	for ; i < len(others) && others[i].from < s.to; i++ {
		left -= min(s.to, others[i].to) - max(s.from, others[i].from)
	}
	return left
}

// watchPauses records when this process could not run, until stop is called. It does no I/O, so a slow disk alone
// causes no pause.
func watchPauses(start time.Time) (stop func() []span) {
	procs := runtime.GOMAXPROCS(runtime.GOMAXPROCS(0) + 1) // a flush may keep its processor
	var stopped atomic.Bool
	result := make(chan []span)
	go func() {
		var pauses []span
		for last := time.Since(start); !stopped.Load(); {
			time.Sleep(pauseProbe)
			late := span{last + pauseProbe, time.Since(start)}
			if last = late.to; late.length() > shortestPause {
				pauses = append(pauses, late)
			}
		}
		result <- pauses
	}()
	return func() []span {
		defer runtime.GOMAXPROCS(procs)
		stopped.Store(true)
		return <-result
	}
}

// occupyCPUs uses all idle CPU time, at the lowest priority, until stop is called.
func occupyCPUs() (stop func()) {
	procs := runtime.GOMAXPROCS(runtime.GOMAXPROCS(0) + runtime.NumCPU())
	var stopped atomic.Bool
	var threads sync.WaitGroup
	for range runtime.NumCPU() {
		threads.Go(func() {
			runtime.LockOSThread() // the thread ends with the goroutine, and so does its priority
			for err := unix.Setpriority(unix.PRIO_PROCESS, unix.Gettid(), 19); err == nil && !stopped.Load(); {
				continue
			}
		})
	}
	return func() {
		stopped.Store(true)
		threads.Wait()
		runtime.GOMAXPROCS(procs)
	}
}

// periodOf returns the most common distance between the ends of pauses, if most distances are multiples of it, and
// otherwise 0. A quota lets a process run again when a period begins, and does not stop it in every period.
func periodOf(pauses []span) (period time.Duration) {
	const tolerance = 25 // a 25th of the period
	var gaps []time.Duration
	for i := 1; i < len(pauses); i++ {
		gaps = append(gaps, pauses[i].to-pauses[i-1].to)
	}
	slices.Sort(gaps)
	repeats := 0
	for i, gap := range gaps {
		if n, _ := slices.BinarySearch(gaps[i:], gap+2*gap/tolerance); n > repeats {
			repeats, period = n, gaps[i+n/2]
		}
	}
	regular := 0
	for _, gap := range gaps {
		if (gap - max(period, gap.Round(period))).Abs() <= period/tolerance {
			regular++
		}
	}
	if period < shortestPeriod || repeats < leastRepeats || 3*regular < 2*len(gaps) {
		return 0
	}
	return period
}

// rhythm describes the regular pauses, or is empty if there are none. Short pauses with other causes can hide a period,
// so they are left out step by step.
func rhythm(pauses []span) string {
	for least, rest := shortestPause, slices.Clone(pauses); len(rest) > leastRepeats; least += least / 2 {
		rest = slices.DeleteFunc(rest, func(s span) bool { return s.length() < least })
		if period := periodOf(rest); period > 0 {
			total, _ := lengths(rest)
			return fmt.Sprintf("about %.0f ms every %.0f ms", millis(total)/float64(len(rest)), millis(period))
		}
	}
	return ""
}

// judgePauses judges a measurement's pauses. limited says that the process has a CPU quota.
func judgePauses(m *measurement, limited bool) Finding {
	const regular = "Regular pauses suggest a CPU limit on the whole virtual machine or container. They set the p99 " +
		"whatever the broker's settings; use a host with dedicated CPUs."
	total, longest := lengths(m.pauses)
	share := float64(total) / float64(m.took)
	f := Finding{Check: "host_pauses", Status: Warning, Detail: fmt.Sprintf(
		"%d while flushing, max %.0f ms, %.1f%% of the time", len(m.pauses), millis(longest), 100*share)}
	if len(m.pauses) == 0 {
		f.Detail = fmt.Sprintf("none over %.0f ms while flushing", millis(shortestPause))
	}
	switch quiet, loaded := rhythm(m.pauses), rhythm(m.loadedPauses); {
	case quiet != "":
		f.Detail, f.Remedy = quiet+"; "+f.Detail, regular
	case loaded != "":
		f.Detail, f.Remedy = loaded+" with all CPUs busy; otherwise "+f.Detail, regular
	case longest > slowestFlush || share > pausedShare:
		f.Remedy = "This process had to wait for a CPU. Look for busy programs, swapping and steal time."
	default:
		f.Status = OK
	}
	if limited && f.Status == Warning {
		f.Remedy = "The CPU quota is the likely cause; see cpu_quota."
	}
	return f
}

func lengths(spans []span) (total, longest time.Duration) {
	for _, s := range spans {
		total, longest = total+s.length(), max(longest, s.length())
	}
	return total, longest
}

func millis(d time.Duration) float64 { return d.Seconds() * 1000 }
