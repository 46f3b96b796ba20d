package cluster

import (
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// The leader is killed under pipelined load: nothing that was acknowledged is lost or doubled, a publish gets one error at most, and the
// group goes on with what it has. On a busy machine a leader with a short lease may lose it besides, which would be another error.
func TestKilledLeader_NothingIsLostAndNoPartitionMoves(t *testing.T) {
	t.Parallel()
	config := site.Config{
		"journal_file_bytes": 4 << 20, "tail_bytes": 4 << 20, "lease_ms": 5000, "quorum_timeout_ms": 10_000,
	}
	f := Failover{Binary: site.Mortard(), Dir: t.TempDir(), Config: config, Rounds: 2, Load: DefaultLoad, Logf: t.Logf}
	if testing.Short() {
		f.Rounds = 1
	}
	report, err := f.Run(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("%+v", *report)
}

func TestFailoverReport_TellsWhatTookTooLong(t *testing.T) {
	for _, tt := range []struct {
		name string
		r    FailoverReport
		want []string // parts of the error's lines
	}{
		{"as promised", FailoverReport{Rounds: 10, ResumeMs: []float64{1200, 3000}, MedianMs: 1500}, nil},
		{"a long one", FailoverReport{Rounds: 10, ResumeMs: []float64{1200, 3001, 1100}, MedianMs: 1200}, []string{"round 1: "}},
		{"long ones in the median", FailoverReport{Rounds: 10, ResumeMs: []float64{1600}, MedianMs: 1600}, []string{"median of 10 rounds"}},
		{"too few for a median", FailoverReport{Rounds: 9, ResumeMs: []float64{1600}, MedianMs: 1600}, nil},
		{"both", FailoverReport{Rounds: 10, ResumeMs: []float64{4000}, MedianMs: 4000}, []string{"round 0: ", "median"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var lines []string
			if err := tt.r.Slow(); err != nil {
				lines = strings.Split(err.Error(), "\n")
			}
			if len(lines) != len(tt.want) {
				t.Fatalf("got %q, want %d lines", lines, len(tt.want))
			}
			for i, want := range tt.want {
				if !strings.Contains(lines[i], want) {
					t.Errorf("line %d is %q, without %q", i, lines[i], want)
				}
			}
		})
	}
}
