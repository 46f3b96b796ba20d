// Package cputime reads from the kernel how long the process has run, and how long it was kept from running.
package cputime

import (
	"fmt"
	"io/fs"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/cmd/internal/cgroup"
	"github.com/mortarmq/mortarmq/internal/waits/diagnosis"
)

// clockTick is the unit of /proc/stat.
const clockTick = 10 * time.Millisecond

// Meter reads how the process gets its CPU time. It works only when it is called. Any goroutine may use it.
type Meter struct {
	// Root is the root of the file system.
	Root fs.FS

	mu sync.Mutex
	// threads has the last reading of each thread, by id. total sums up their increases, so that it does not fall when
	// a thread ends.
	threads map[string]schedstat
	total   schedstat
}

// schedstat is the start of a thread's file of that name.
type schedstat struct{ runNs, waitNs int64 }

// Read returns the current counts.
func (m *Meter) Read() diagnosis.CPUCounters {
	threads, quota := m.readThreads(), cgroup.CPUThrottling(m.Root)
	all, busy, steal := m.readHost()
	c := diagnosis.CPUCounters{
		RunUs: threads.runNs / 1000, WaitUs: threads.waitNs / 1000, ThreadRunUs: m.runTimes(),
		HostUs: all.Microseconds(), BusyUs: busy.Microseconds(), StealUs: steal.Microseconds(),
		QuotaPeriods: quota.Periods, ThrottledPeriods: quota.Throttled, ThrottledUs: quota.Time.Microseconds(),
	}
	var allowed unix.CPUSet
	if unix.SchedGetaffinity(unix.Getpid(), &allowed) == nil {
		c.CPUs = allowed.Count()
	}
	return c
}

func (m *Meter) readThreads() schedstat {
	m.mu.Lock()
	defer m.mu.Unlock()
	tasks, err := fs.ReadDir(m.Root, "proc/self/task")
	if err != nil {
		return m.total
	}
	threads := make(map[string]schedstat, len(tasks))
	for _, task := range tasks {
		var now schedstat
		last := m.threads[task.Name()]
		text, _ := fs.ReadFile(m.Root, "proc/self/task/"+task.Name()+"/schedstat")
		if _, err := fmt.Sscan(string(text), &now.runNs, &now.waitNs); err != nil {
			now = last // the thread has just ended, or the kernel keeps no such statistics
		}
		if now.runNs < last.runNs || now.waitNs < last.waitNs {
			last = schedstat{} // a new thread has the id
		}
		m.total.runNs += now.runNs - last.runNs
		m.total.waitNs += now.waitNs - last.waitNs
		threads[task.Name()] = now
	}
	m.threads = threads
	return m.total
}

// runTimes returns how long each thread had run at the last reading, in microseconds.
func (m *Meter) runTimes() map[string]int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	times := make(map[string]int64, len(m.threads))
	for id, thread := range m.threads {
		times[id] = thread.runNs / 1000
	}
	return times
}

// readHost returns the time of all CPUs since the host started, and the parts of it that were used and stolen.
func (m *Meter) readHost() (all, busy, steal time.Duration) {
	text, _ := fs.ReadFile(m.Root, "proc/stat")
	var user, nice, system, idle, iowait, irq, softirq, stolen time.Duration
	_, err := fmt.Sscanf(string(text), "cpu %d %d %d %d %d %d %d %d",
		&user, &nice, &system, &idle, &iowait, &irq, &softirq, &stolen)
	if err != nil {
		return 0, 0, 0
	}
	used := user + nice + system + irq + softirq
	return (used + idle + iowait + stolen) * clockTick, used * clockTick, stolen * clockTick
}
