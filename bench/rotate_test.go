package bench

import (
	"strings"
	"testing"
)

func TestRotated_AnotherSystemBeginsEachRound(t *testing.T) {
	cases := []benchCase{
		{workload: "disk", system: "-"}, {workload: "publish", size: 1, system: "a"}, {workload: "publish", size: 1, system: "b"}, {workload: "publish", size: 1, system: "c"},
		{workload: "publish", size: 2, system: "a"}, {workload: "publish", size: 2, system: "b"}, {workload: "partitions", system: "a"},
	}
	for _, want := range []string{"- abc ab a", "- bca ba a", "- cab ab a", "- abc ba a"} {
		if got := order(cases); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
		cases = rotated(cases)
	}
}

func TestRotated_HasOtherSystemsBeginCatchupsAndClusters(t *testing.T) {
	cfg := DefaultConfig()
	cfg.Workloads, cfg.ClusterSizes = []string{"catchup", "restart", "cluster"}, []int{100, 200}
	for _, name := range []string{"x", "y"} {
		cfg.Peers = append(cfg.Peers, &Peer{Name: name, Nodes: 1}, &Peer{Name: name + "3", Nodes: 3})
	}
	cases := cfg.cases()
	// A cluster is started once in a round, so all its cases follow one another.
	for _, want := range []string{"mxy m m m m mmmxxxyyy", "xym m m m m xxxyyymmm", "ymx m m m m yyymmmxxx", "mxy m m m m mmmxxxyyy"} {
		if got := order(cases); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
		cases = rotated(cases)
	}
}

// order gives the first letter of each case's system, with a space where others are compared.
func order(cases []benchCase) string {
	var s strings.Builder
	for i := range cases {
		if i > 0 && !cases[i].comparedWith(&cases[i-1]) {
			s.WriteByte(' ')
		}
		s.WriteByte(cases[i].system[0])
	}
	return s.String()
}
