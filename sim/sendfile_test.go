package sim

import "testing"

func TestSim_BacklogsAreSentFromFiles(t *testing.T) {
	seen := map[string]int{}
	for i := uint64(0); i < 40 && (i < 2 || seen[fileDelivery] == 0 || seen[followerFile] == 0); i++ {
		seed := i*fileRuns + fileSeed
		r := Run(Options{Seed: seed})
		if r.Failure != "" {
			t.Fatalf("seed %d: %s\n%s", seed, r.Failure, r.Trace)
		}
		for what, n := range r.Seen {
			seen[what] += n
		}
	}
	for _, what := range []string{fileDelivery, followerFile} {
		if t.Logf("%s: %d times", what, seen[what]); seen[what] == 0 {
			t.Fail()
		}
	}
}
