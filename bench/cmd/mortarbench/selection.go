package main

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/bench"
	"github.com/mortarmq/mortarmq/bench/features"
	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/bench/systems"
	"github.com/mortarmq/mortarmq/internal/spelling"
)

// selection holds the flags that say what to measure.
type selection struct{ peers, rows, systems string }

func (s *selection) apply(cfg *bench.Config) (err error) {
	cfg.Peers, err = choosePeers(s.peers)
	if err != nil {
		return err
	}
	if s.peers != "all" {
		// The Java producer needs a JDK, and Kafka itself does not.
		cfg.Required = slices.DeleteFunc(slices.Clone(cfg.Peers), func(name string) bool { return name == "kafka-java" })
	}
	switch s.systems {
	case "":
	case "all":
		cfg.Systems = slices.DeleteFunc(systems.Names(), func(name string) bool {
			return s.peers != "" && slices.Contains(systems.Peers(), name) && !slices.Contains(cfg.Peers, name)
		})
	default:
		cfg.Systems = strings.Split(s.systems, ",")
		cfg.Required = cfg.Systems
	}
	if s.rows != "" {
		cfg.Rows = chooseRows(s.rows)
	}
	return checkRows(cfg.Rows)
}

// rowSets returns the names that stand for several rows.
func rowSets() []string { return append([]string{"all", features.Set}, rows.SetNames()...) }

// chooseRows splits a list of rows, and expands the names that stand for several.
func chooseRows(text string) (names []string) {
	for name := range strings.SplitSeq(text, ",") {
		switch name {
		case "all": // a * matches no slash, and so no cell
			name = "*"
		case features.Set:
			name = "*/*/*"
		}
		if set := rows.InSet(name); len(set) > 0 {
			names = append(names, set...)
		} else {
			names = append(names, matchRows(name)...)
		}
	}
	return names
}

// checkRows returns an error for the first name that is not a row, with the name that is closest to it.
func checkRows(names []string) error {
	known, sets := bench.RowNames(), rowSets()
	for _, name := range names {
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
	names := slices.DeleteFunc(bench.RowNames(), func(name string) bool {
		matched, err := path.Match(pattern, name)
		return err != nil || !matched
	})
	if len(names) == 0 {
		return []string{pattern}
	}
	return names
}

// choosePeers finds peers by name or by the system's name, which is the name's beginning.
func choosePeers(text string) (chosen []string, err error) {
	all := systems.Peers()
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
			return nil, fmt.Errorf("--peers: unknown peer %q: use %s", want, peerChoices())
		}
	}
	return chosen, nil
}

func peerChoices() string {
	return "kafka, rocketmq, nats, nsq, all, none, or some of " + strings.Join(systems.Peers(), ", ")
}
