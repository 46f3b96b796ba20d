package bench

import (
	"fmt"
	"slices"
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
	}
	return rows
}

// SteadyRows returns those of VersusRows that run through the broker's background work, except for steady-expiring,
// which runs only by name.
func SteadyRows() []string {
	return rowNames(func(r *row) bool { return r.steady != "" && r.steady != steadyExpiring })
}

func allSteadyRows() []string { return rowNames(func(r *row) bool { return r.steady != "" }) }

// SteadyTime estimates how long the selected steady rows take on a machine with two CPUs.
func (c *Config) SteadyTime() (total time.Duration) {
	// A turn also waits for a quiet disk, and creates and deletes its partitions.
	const (
		perTurn          = 3 * time.Second
		perPartition     = time.Millisecond
		perJavaPartition = 8 * time.Millisecond
	)
	var started []hostKey
	for _, st := range c.steps() {
		if st.steady == "" {
			continue
		}
		for _, name := range st.entrants {
			warmup, each := c.Versus.WarmupLimit/6, perPartition
			if isJavaBroker(name) {
				warmup, each = 2*c.Versus.WarmupLimit, perJavaPartition
			}
			if key := st.hostOf(systemNamed(name)); !slices.Contains(started, key) {
				started = append(started, key)
				total += warmup
			}
			setup := perTurn + each*time.Duration(st.partitions*st.nodes)
			total += time.Duration(st.rounds) * (setup + steadyLeadIn(st.length) + st.length)
		}
	}
	return total
}
