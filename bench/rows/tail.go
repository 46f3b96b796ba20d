package rows

import (
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/systems"
	"github.com/mortarmq/mortarmq/internal/benchreport"
)

// The long run gives each system at least so many turns and messages in each row. That leaves 10 samples beyond p99.99.
const (
	TailTurns   = 5
	TailSamples = 100_000
	// shortestTailTurn spreads the turns of a high rate over enough time to meet a broker's periodic work.
	shortestTailTurn = 6 * time.Second
)

var tailRates = []int{1000, 10_000}

// tailRows returns the rows of the long run on one node or three. With Kafka, they take about 32 minutes in all.
func tailRows(nodes int) (rows []*Row) {
	prefix, suffix := "tail-", "/s, 1 node"
	entrants := []string{systems.Floor, systems.Mortard, systems.Franz, systems.KafkaFlush, systems.Kafka}
	if nodes > 1 {
		prefix, suffix = "tail-cluster-", fmt.Sprintf("/s, %d nodes", nodes)
		entrants = entrants[1:] // the floor does not replicate
	}
	for _, rate := range tailRates {
		length := max(shortestTailTurn, TailSamples/TailTurns*time.Second/time.Duration(rate))
		rows = append(rows, &Row{Name: fmt.Sprint(prefix, rate), Title: benchreport.Count(float64(rate)) + suffix,
			Job: load.Job{Kind: load.Deliver, Rate: float64(rate)}, Nodes: nodes, Systems: entrants,
			DefaultRounds: TailTurns, TurnLength: length, sets: []string{TailSet}, Extra: true})
	}
	return rows
}
