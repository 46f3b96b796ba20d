package bench

import (
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/bench/internal/load"
	"github.com/mortarmq/mortarmq/internal/benchreport"
)

// steadyKind says what retention does in a steady row, besides trimming the small topic that all of them have.
type steadyKind string

const (
	// steadyPlain keeps the measured topic's messages.
	steadyPlain steadyKind = "plain"
	// steadyDeletion is steadyPlain while retention deletes a large topic.
	steadyDeletion steadyKind = "deletion"
	// steadyExpiring gives the measured topic a retention of expiringRetention.
	steadyExpiring steadyKind = "expiring"
)

const (
	// steadyTurn spans four of the broker's sweeps and retention checks, which are 30 s apart.
	steadyTurn = 2 * time.Minute
	steadyRate = 1000
	// expiringRetention makes each partition start a segment at every retention check.
	expiringRetention = 10 * time.Second
)

var steadyPartitions = []int{fewPartitions, 1000, 10_000}

// steadyLeadIn returns the untimed load before a turn. By default it visits each of 10,000 partitions once.
func steadyLeadIn(turn time.Duration) time.Duration { return turn / 12 }

// steadyRowName returns the name of a steady row on one node or three.
func steadyRowName(nodes int, suffix any) string {
	if nodes > 1 {
		return fmt.Sprint("steady-cluster-", suffix)
	}
	return fmt.Sprint("steady-", suffix)
}

// steadyRows returns the steady rows on one node or three.
func steadyRows(nodes int) (rows []*row) {
	all, native := []string{mortardName, franzSystem, kafkaFlushSystem, kafkaSystem}, []string{mortardName}
	for _, partitions := range steadyPartitions {
		r := &row{name: steadyRowName(nodes, partitions), steady: steadyPlain, partitions: partitions, systems: all,
			title: benchreport.Count(float64(partitions)) + " partitions"}
		if nodes > 1 { // both ports would take over half an hour
			r.title += fmt.Sprintf(", %d nodes", nodes)
			r.defaultSystems = native
		}
		rows = append(rows, r)
	}
	if nodes == 1 {
		// Kafka checks retention every 5 minutes, so it would delete nothing in most turns.
		ours := []string{mortardName, franzSystem}
		rows = append(rows,
			&row{name: steadyRowName(nodes, steadyDeletion), title: "4 partitions, beside a deletion",
				steady: steadyDeletion, partitions: fewPartitions, systems: ours, defaultSystems: native},
			&row{name: steadyRowName(nodes, steadyExpiring), title: "1,000 partitions, all expiring",
				steady: steadyExpiring, partitions: 1000, systems: ours, defaultSystems: native})
	}
	for _, r := range rows {
		r.job = load.Job{Kind: load.Deliver, Rate: steadyRate, RoundRobin: true}
		r.trial, r.nodes, r.extra = steadyTrial, nodes, true
		r.defaultRounds, r.turnLength = 1, steadyTurn
		if r.steady != steadyExpiring { // that one runs only by name
			r.sets = []string{steadySet}
		}
	}
	return rows
}

// allSteadyRows includes the one that steadySet lacks.
func allSteadyRows() []string { return rowNames(func(r *row) bool { return r.steady != "" }) }
