package sim

import (
	"slices"
	"testing"
)

func TestSim_KafkaTransactionsAreAtomicAcrossShards(t *testing.T) {
	seen := map[string]int{}
	wanted := []string{kafkaAcrossShards, kafkaAborted, kafkaFenced, kafkaGapRead, kafkaLateRequest, kafkaPaged}
	unseen := func(what string) bool { return seen[what] == 0 }
	for i := uint64(0); i < 60 && (i < 8 || slices.ContainsFunc(wanted, unseen)); i++ {
		r := Run(Options{Seed: kafkaSeed + i*kafkaRuns, Logs: 2})
		if r.Failure != "" {
			t.Errorf("%s\n%s", r.Failure, r.Trace)
		}
		for what, n := range r.Seen {
			seen[what] += n
		}
	}
	for _, what := range wanted {
		if unseen(what) {
			t.Errorf("never occurred: %s", what)
		}
	}
}
