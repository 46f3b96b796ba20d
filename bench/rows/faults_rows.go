package rows

import (
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/systems"
	"github.com/mortarmq/mortarmq/internal/benchreport"
)

const (
	// The rates of the rows with repeated stalls, and of those with a single fault, in messages per second.
	lowStallRate, highStallRate = 300, 10_000
	singleFaultRate             = 500
)

// faultTurn returns a length of turns that gives a row enough messages for a p99.
func faultTurn(rate int) time.Duration {
	if rate < P99Messages {
		return 2 * time.Second
	}
	return time.Second
}

// faultRows returns the rows in which one of three nodes has a fault. Those that restart a node come last, because a
// JVM loses its warm-up.
func faultRows() (rows []*Row) {
	add := func(name, title string, rate int, f Fault) {
		rows = append(rows, &Row{Name: "fault-" + name, Title: title, Fault: &f, Trial: withAndWithoutFault,
			Job: load.Job{Kind: load.Deliver, Rate: float64(rate), Failover: true}, Nodes: 3, Partitions: 1,
			Systems:       []string{systems.Mortard, systems.Franz, systems.KafkaFlush, systems.Kafka},
			DefaultRounds: f.defaultRounds(), TurnLength: faultTurn(rate), sets: []string{FaultsSet}, Extra: true})
	}
	for _, rate := range []int{lowStallRate, highStallRate} {
		for _, f := range []Fault{
			{kind: diskStall, Length: 150 * time.Millisecond, period: time.Second},
			{kind: diskStall, Length: 15 * time.Millisecond, period: 200 * time.Millisecond},
		} {
			name := fmt.Sprintf("-disk-%v-%d", f.Length, rate)
			title := fmt.Sprintf("'s disk, %d ms, %s/s", f.Length.Milliseconds(), benchreport.Count(float64(rate)))
			add("leader"+name, "Leader"+title, rate, f)
			f.follower = true
			add("follower"+name, "Follower"+title, rate, f)
		}
	}
	const rate, length = singleFaultRate, 3 * time.Second
	add("leader-device", "Leader's device stops for 10 s", rate, Fault{kind: diskStall, Length: 10 * time.Second})
	add("leader-pause", "Leader pauses for 3 s", rate, Fault{kind: processPause, Length: length})
	add("follower-pause", "Follower pauses for 3 s", rate, Fault{kind: processPause, Length: length, follower: true})
	add("leader-stop", "Leader gets SIGTERM", rate, Fault{kind: processStop, Length: length})
	add("leader-kill", "Leader gets SIGKILL", rate, Fault{kind: processKill, Length: length})
	return rows
}

// defaultRounds is 1 for a single fault, whose turns are long and whose result depends mostly on timeouts.
func (f *Fault) defaultRounds() int {
	if f.Repeats() {
		return LeastPairs
	}
	return 1
}

// FaultDiskMiB returns the size of a node's disk for turns of a length, or of their default length if that is 0. It
// holds two turns and their journal.
func FaultDiskMiB(turn time.Duration) int { return 1024 + 4*int(turn.Seconds()*highStallRate/1024) }
