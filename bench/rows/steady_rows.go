package rows

import (
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/systems"
	"github.com/mortarmq/mortarmq/internal/benchreport"
)

// SteadyKind says what retention does in a steady row, besides trimming the small topic that all of them have.
type SteadyKind string

const (
	// SteadyPlain keeps the measured topic's messages.
	SteadyPlain SteadyKind = "plain"
	// SteadyDeletion is SteadyPlain while retention deletes a large topic.
	SteadyDeletion SteadyKind = "deletion"
	// SteadyExpiring gives the measured topic a retention of expiringRetention.
	SteadyExpiring SteadyKind = "expiring"
)

const (
	// SteadyTurn spans four of the broker's sweeps and retention checks, which are 30 s apart.
	SteadyTurn = 2 * time.Minute
	steadyRate = 1000
	// expiringRetention makes each partition start a segment at every retention check.
	expiringRetention = 10 * time.Second
)

var steadyPartitions = []int{FewPartitions, 1000, 10_000}

// SteadyLeadIn returns the untimed load before a turn. By default it visits each of 10,000 partitions once.
func SteadyLeadIn(turn time.Duration) time.Duration { return turn / 12 }

// SteadyRowName returns the name of a steady row on one node or three.
func SteadyRowName(nodes int, suffix any) string {
	if nodes > 1 {
		return fmt.Sprint("steady-cluster-", suffix)
	}
	return fmt.Sprint("steady-", suffix)
}

// steadyRows returns the steady rows on one node or three.
func steadyRows(nodes int) (rows []*Row) {
	all, native := []string{systems.Mortard, systems.Franz, systems.KafkaFlush, systems.Kafka}, []string{systems.Mortard}
	for _, partitions := range steadyPartitions {
		r := &Row{Name: SteadyRowName(nodes, partitions), Steady: SteadyPlain, Partitions: partitions, Systems: all,
			Title: benchreport.Count(float64(partitions)) + " partitions"}
		if nodes > 1 { // both ports would take over half an hour
			r.Title += fmt.Sprintf(", %d nodes", nodes)
			r.DefaultSystems = native
		}
		rows = append(rows, r)
	}
	if nodes == 1 {
		// Kafka checks retention every 5 minutes, so it would delete nothing in most turns.
		ours := []string{systems.Mortard, systems.Franz}
		rows = append(rows,
			&Row{Name: SteadyRowName(nodes, SteadyDeletion), Title: "4 partitions, beside a deletion",
				Steady: SteadyDeletion, Partitions: FewPartitions, Systems: ours, DefaultSystems: native},
			&Row{Name: SteadyRowName(nodes, SteadyExpiring), Title: "1,000 partitions, all expiring",
				Steady: SteadyExpiring, Partitions: 1000, Systems: ours, DefaultSystems: native})
	}
	for _, r := range rows {
		r.Job = load.Job{Kind: load.Deliver, Rate: steadyRate, RoundRobin: true}
		r.Trial, r.Nodes, r.Extra = steadyTrial, nodes, true
		r.DefaultRounds, r.TurnLength = 1, SteadyTurn
		if r.Steady != SteadyExpiring { // that one runs only by name
			r.sets = []string{SteadySet}
		}
	}
	return rows
}

// AllSteadyRows includes the one that SteadySet lacks.
func AllSteadyRows() []string { return rowNames(func(r *Row) bool { return r.Steady != "" }) }
