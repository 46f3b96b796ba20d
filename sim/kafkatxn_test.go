package sim

import "testing"

func TestSim_KafkaTransactionsAreAtomicAcrossShards(t *testing.T) {
	seen := map[string]int{}
	for i := range uint64(8) {
		r := Run(Options{Seed: kafkaSeed + i*kafkaRuns, Logs: 2})
		if r.Failure != "" {
			t.Errorf("%s\n%s", r.Failure, r.Trace)
		}
		for what, n := range r.Seen {
			seen[what] += n
		}
	}
	for _, what := range []string{kafkaAcrossShards, kafkaAborted, kafkaFenced, kafkaGapRead} {
		if seen[what] == 0 {
			t.Errorf("never occurred: %s", what)
		}
	}
}
