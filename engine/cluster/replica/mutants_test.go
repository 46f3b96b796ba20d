//go:build mutants

package replica

import (
	"testing"

	"github.com/mortarmq/mortarmq/internal/mutant"
)

// mutants are deliberate faults in the protocol, each with a seed that catches it. If a change gives that seed another
// run, the test searches and prints the seed to put here.
var mutants = []struct {
	name string
	seed uint64
	what string
}{
	{"promise-not-persisted", 41, "a promise is answered and forgotten in a crash"},
	{"two-promises-one-epoch", 102, "the same epoch is promised to two candidates"},
	{"promise-under-lease", 31, "a follower promises while the lease that it granted runs"},
	{"restart-forgets-lease", 259, "a follower promises right after a restart"},
	{"leader-counts-own-lease", 56, "a leader relies on a follower for longer than that follower's lease"},
	{"lease-from-receipt", 220, "a leader counts its lease from the answer, not from the sending"},
	{"commit-on-one-vote", 1, "a leader commits what one node has flushed"},
	{"commit-old-epoch-by-count", 82, "a leader commits rounds of older epochs by counting"},
	{"ack-before-flush", 1, "a follower vouches for rounds that are not durable"},
	{"replaced-flush-counts", 205, "the flush of a round that was replaced counts for its successor"},
	{"stale-epoch-taken", 209, "a follower goes on taking rounds of an epoch after it promised a higher one"},
	{"no-truncation", 5, "a follower keeps rounds that differ from the leader's"},
	{"candidate-skips-fetch", 3, "an elected node leads without the rounds that it lacks"},
	{"empty-disk-votes", 10, "a node with an empty disk counts at once"},
	{"learner-votes", 1, "a learner's flushes count"},
	{"learner-cured-early", 986, "a node counts again before it has what is committed"},
	{"suspect-votes", 12, "a node that lost rounds from its journal counts in elections"},
	{"old-notice-believed", 674, "a follower gives up rounds that the leader counts on"},
}

func TestMutants_AreCaught(t *testing.T) {
	seeds := envInt("REPLICA_SEEDS", 2000)
	defer mutant.Choose("")
	for _, m := range mutants {
		t.Run(m.name, func(t *testing.T) {
			mutant.Choose(m.name)
			seed, err := m.seed, simulate(m.seed, false).err
			for next := uint64(1); err == nil && next <= seeds; next++ {
				seed, err = next, simulate(next, false).err
			}
			if err == nil {
				t.Fatalf("%s: not caught in %d seeds", m.what, seeds)
			}
			mutant.Choose("")
			if err := simulate(seed, false).err; err != nil {
				t.Fatalf("seed %d fails without a mutant: %v", seed, err)
			}
			t.Logf("%s: caught by seed %d: %v", m.what, seed, err)
			if seed != m.seed {
				t.Attr("report", "true")
				t.Logf("missed by seed %d: record seed %d in engine/cluster/replica/mutants_test.go", m.seed, seed)
			}
		})
	}
}

func TestMutants_OfHandoversAreCaught(t *testing.T) {
	defer mutant.Choose("")
	for _, s := range stallScenarios {
		for _, name := range s.mutants {
			t.Run(name, func(t *testing.T) {
				mutant.Choose(name)
				err := s.run(t)
				if err == nil {
					t.Fatalf("not caught by %q", s.name)
				}
				t.Logf("caught: %v", err)
			})
		}
	}
}
