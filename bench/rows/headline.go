package rows

import (
	"time"

	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/systems"
)

// HeadlineTurns is the number of turns of each system in a headline row.
const HeadlineTurns = 5

// HeadlineSystems all have the same client.
var HeadlineSystems = []string{systems.Franz, systems.KafkaFlush, systems.Kafka}

// HeadlineSteadyRow compares latency with Kafka's. It is short enough to be run twice.
func HeadlineSteadyRow() *Row {
	return &Row{Name: "headline-steady", Title: "Steady, 1 node, 1,000/s", Job: load.Job{Kind: load.Deliver, Rate: 1000},
		Systems: HeadlineSystems, TurnLength: 5 * time.Second, DefaultRounds: HeadlineTurns,
		sets: []string{HeadlineSet}, Extra: true}
}

// HeadlineStallRow does so while the leader's disk stalls.
func HeadlineStallRow() *Row {
	return &Row{Name: "headline-stall", Title: "Stalling disk, 3 nodes, 300/s", Trial: withAndWithoutFault,
		Fault: &Fault{kind: diskStall, Length: 150 * time.Millisecond, period: time.Second},
		Job:   load.Job{Kind: load.Deliver, Rate: lowStallRate, Failover: true}, Nodes: 3, Partitions: 1,
		Systems: HeadlineSystems, TurnLength: faultTurn(lowStallRate), DefaultRounds: HeadlineTurns,
		sets: []string{HeadlineSet}, Extra: true}
}
