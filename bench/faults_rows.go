package bench

import (
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/bench/internal/load"
	"github.com/mortarmq/mortarmq/internal/benchreport"
)

const (
	// The rates of the rows with repeated stalls, and of those with a single fault, in messages per second.
	lowStallRate, highStallRate = 300, 10_000
	singleFaultRate             = 500
)

// faultTurn returns a length of turns that gives a row enough messages for a p99.
func faultTurn(rate int) time.Duration {
	if rate < p99Messages {
		return 2 * time.Second
	}
	return time.Second
}

// faultRows returns the rows in which one of three nodes has a fault. Those that restart a node come last, because a
// JVM loses its warm-up.
func faultRows() (rows []*row) {
	add := func(name, title string, rate int, f fault) {
		rows = append(rows, &row{name: "fault-" + name, title: title, fault: &f, trial: withAndWithoutFault,
			job: load.Job{Kind: load.Deliver, Rate: float64(rate), Failover: true}, nodes: 3, partitions: 1,
			systems:       []string{mortardName, franzSystem, kafkaFlushSystem, kafkaSystem},
			defaultRounds: f.defaultRounds(), turnLength: faultTurn(rate), sets: []string{faultsSet}, extra: true})
	}
	for _, rate := range []int{lowStallRate, highStallRate} {
		for _, f := range []fault{
			{kind: diskStall, length: 150 * time.Millisecond, period: time.Second},
			{kind: diskStall, length: 15 * time.Millisecond, period: 200 * time.Millisecond},
		} {
			name := fmt.Sprintf("-disk-%v-%d", f.length, rate)
			title := fmt.Sprintf("'s disk, %d ms, %s/s", f.length.Milliseconds(), benchreport.Count(float64(rate)))
			add("leader"+name, "Leader"+title, rate, f)
			f.follower = true
			add("follower"+name, "Follower"+title, rate, f)
		}
	}
	const rate, length = singleFaultRate, 3 * time.Second
	add("leader-device", "Leader's device stops for 10 s", rate, fault{kind: diskStall, length: 10 * time.Second})
	add("leader-pause", "Leader pauses for 3 s", rate, fault{kind: processPause, length: length})
	add("follower-pause", "Follower pauses for 3 s", rate, fault{kind: processPause, length: length, follower: true})
	add("leader-stop", "Leader gets SIGTERM", rate, fault{kind: processStop, length: length})
	add("leader-kill", "Leader gets SIGKILL", rate, fault{kind: processKill, length: length})
	return rows
}

// defaultRounds is 1 for a single fault, whose turns are long and whose result depends mostly on timeouts.
func (f *fault) defaultRounds() int {
	if f.repeats() {
		return leastPairs
	}
	return 1
}

// faultDiskMiB returns the size of a node's disk for turns of a length, or of their default length if that is 0. It
// holds two turns and their journal.
func faultDiskMiB(turn time.Duration) int { return 1024 + 4*int(turn.Seconds()*highStallRate/1024) }
