package bench

import (
	"time"

	"github.com/mortarmq/mortarmq/bench/internal/load"
)

const headlineTurns = 5

// headlineSystems all have the same client.
var headlineSystems = []string{franzSystem, kafkaFlushSystem, kafkaSystem}

// headlineSteadyRow and headlineStallRow are short enough to be run twice.
func headlineSteadyRow() *row {
	return &row{name: "headline-steady", title: "Steady, 1 node, 1,000/s", job: load.Job{Kind: load.Deliver, Rate: 1000},
		systems: headlineSystems, turnLength: 5 * time.Second, defaultRounds: headlineTurns,
		sets: []string{headlineSet}, extra: true}
}

func headlineStallRow() *row {
	return &row{name: "headline-stall", title: "Stalling disk, 3 nodes, 300/s", trial: withAndWithoutFault,
		fault: &fault{kind: diskStall, length: 150 * time.Millisecond, period: time.Second},
		job:   load.Job{Kind: load.Deliver, Rate: lowStallRate, Failover: true}, nodes: 3, partitions: 1,
		systems: headlineSystems, turnLength: faultTurn(lowStallRate), defaultRounds: headlineTurns,
		sets: []string{headlineSet}, extra: true}
}
