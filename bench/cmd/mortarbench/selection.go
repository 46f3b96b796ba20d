package main

import (
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/bench"
	"github.com/mortarmq/mortarmq/bench/peers"
	"github.com/mortarmq/mortarmq/internal/spelling"
)

var (
	journalFlags = []string{"journal-file-bytes", "journal-max-files"}
	// otherFlags have no meaning for the versus workload. Without --workloads, they select the others.
	otherFlags = []string{"sizes", "other-sizes", "cluster-sizes", "partition-sizes", "partitions", "members",
		"restart-bytes", "warmup", "absent-bytes", "mixed-duration", "other-journal-max-files", "journal-multiple",
		"rate", "catchup-messages"}
)

// selection holds the flags that say what to measure.
type selection struct {
	workloads, peers, rows, systems string
	// given has the flags on the command line.
	given map[string]bool
}

func (s *selection) anyGiven(flags []string) bool {
	return slices.ContainsFunc(flags, func(name string) bool { return s.given[name] })
}

func (s *selection) apply(cfg *bench.Config) error {
	chosen, err := choosePeers(s.peers)
	if err != nil {
		return err
	}
	cfg.Peers = slices.DeleteFunc(peers.All(), func(p *bench.Peer) bool { return !slices.Contains(chosen, p.Name) })
	java := slices.DeleteFunc(bench.VersusPeers(), func(name string) bool { return !slices.Contains(chosen, name) })

	v := &cfg.Versus
	v.Peers = java
	if s.systems == "all" {
		v.Systems = slices.DeleteFunc(bench.VersusSystems(), func(name string) bool {
			return s.given["peers"] && slices.Contains(bench.VersusPeers(), name) && !slices.Contains(java, name)
		})
	}
	if s.peers != "all" {
		// The Java producer needs a JDK, and Kafka itself does not.
		v.Required = slices.DeleteFunc(slices.Clone(java), func(name string) bool { return name == "kafka-java" })
	}
	if s.systems != "" && s.systems != "all" {
		v.Systems = strings.Split(s.systems, ",")
		v.Required = v.Systems
	}
	if s.rows != "" {
		v.Rows = chooseRows(s.rows)
	}
	if err := checkRows(v.Rows); err != nil {
		return err
	}
	if s.given["rounds"] {
		v.Rounds = cfg.Rounds
	}
	if s.given["duration"] {
		v.Duration = cfg.Duration
	}
	cfg.JournalForAll = s.anyGiven(journalFlags)

	// Jobs is named like a row, but is a workload, because only those can run beside NATS.
	jobs := slices.Contains(v.Rows, bench.Jobs)
	v.Rows = slices.DeleteFunc(v.Rows, func(name string) bool { return name == bench.Jobs })
	if jobs && len(v.Rows) == 0 && len(v.Required) > 0 {
		return errors.New("--rows jobs runs without --systems, Kafka and RocketMQ: use --peers nats, or add a row")
	}

	needsVersus := len(v.Required) > 0 || len(v.Rows) > 0
	switch {
	case s.workloads == "alone":
		cfg.Workloads = bench.DefaultConfig().Workloads
	case s.given["workloads"]:
		cfg.Workloads = strings.Split(s.workloads, ",")
	case jobs && !needsVersus:
		cfg.Workloads = nil
	case jobs, len(cfg.Peers) == 0 && !s.anyGiven(otherFlags):
		cfg.Workloads = []string{bench.Versus}
	case needsVersus || len(java) > 0:
		cfg.Workloads = append(cfg.Workloads, bench.Versus)
	}
	if jobs {
		cfg.Workloads = append(cfg.Workloads, bench.Jobs)
	}
	if needsVersus && !slices.Contains(cfg.Workloads, bench.Versus) {
		return fmt.Errorf("--rows, --systems, Kafka and RocketMQ belong to the workload %s: add it to --workloads",
			bench.Versus)
	}
	return nil
}

// rowSets are the names that stand for several rows.
var rowSets = map[string]func() []string{
	"all":      bench.VersusRows,
	"deployed": bench.DeployedRows,
	"failover": bench.FailoverRows,
	"faults":   func() []string { return append(bench.FaultRows(), bench.FailoverRows()...) },
	"headline": bench.HeadlineRows,
	"links":    bench.LinkRows,
	"steady":   bench.SteadyRows,
	"tail":     bench.TailRows,
}

// chooseRows splits a list of rows, and expands the names that stand for several.
func chooseRows(text string) (rows []string) {
	for name := range strings.SplitSeq(text, ",") {
		if set := rowSets[name]; set != nil {
			rows = append(rows, set()...)
		} else {
			rows = append(rows, matchRows(name)...)
		}
	}
	return rows
}

// checkRows returns an error for the first name that is not a row, with the name that is closest to it.
func checkRows(rows []string) error {
	known := append(bench.VersusRows(), bench.Jobs)
	sets := slices.Sorted(maps.Keys(rowSets))
	for _, name := range rows {
		if slices.Contains(known, name) {
			continue
		}
		problem := fmt.Sprintf("unknown row %q", name)
		if near := spelling.Suggest(name, append(sets, known...)); near != "" {
			problem += fmt.Sprintf(" (did you mean %q?)", near)
		}
		return fmt.Errorf("%s\nuse %s, or a row from make bench ARGS=--list", problem, strings.Join(sets, ", "))
	}
	return nil
}

// matchRows returns the rows that match a pattern. If there are none, it returns the pattern, for validation to report.
func matchRows(pattern string) []string {
	rows := slices.DeleteFunc(bench.VersusRows(), func(name string) bool {
		matched, err := path.Match(pattern, name)
		return err != nil || !matched
	})
	if len(rows) == 0 {
		return []string{pattern}
	}
	return rows
}

func names(list []*bench.Peer) (all []string) {
	for _, p := range list {
		all = append(all, p.Name)
	}
	return all
}

func peerNames() []string { return append(bench.VersusPeers(), names(peers.All())...) }

// choosePeers finds peers by name or by the system's name, which is the name's beginning.
func choosePeers(text string) (chosen []string, err error) {
	all := peerNames()
	switch text {
	case "", "none":
		return nil, nil
	case "all":
		return all, nil
	}
	for want := range strings.SplitSeq(text, ",") {
		before := len(chosen)
		for _, name := range all {
			if name == want || (strings.HasPrefix(name, want+"-") && !strings.Contains(want, "-")) {
				chosen = append(chosen, name)
			}
		}
		if len(chosen) == before {
			return nil, fmt.Errorf("--peers: unknown peer %q: use kafka, rocketmq, nats, nsq, redis, rabbitmq, all, "+
				"none, or some of %s", want, strings.Join(all, ", "))
		}
	}
	return chosen, nil
}
