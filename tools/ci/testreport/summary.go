package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

const slowestShown = 25

// quickTarget begins the names of the files in which `make test` saves its results.
const quickTarget = "test"

// summarize reads what tools/ci/stage and the record command saved in dir.
func summarize(out io.Writer, tree fs.FS, dir string, stages []string) error {
	results, err := loadAll(dir, "")
	if err != nil {
		return err
	}
	quick, err := loadAll(dir, quickTarget)
	if err != nil {
		return err
	}
	printSlowest(out, results)
	budgets, err := loadBudgets(tree)
	if err != nil {
		return err
	}
	declared, err := declaredTests(tree)
	if err != nil {
		return err
	}
	err = errors.Join(printStages(out, dir, stages, budgets), checkComplete(tree, declared, results))
	tiers := countTiers(declared, quick)
	fmt.Fprintf(out, "\nTests by tier: %d in make test, %d more in CI, %d in make soak\n", tiers.quick, tiers.ci, tiers.soak)
	count := map[string]int{}
	for _, r := range results {
		count[r.Outcome]++
	}
	fmt.Fprintf(out, "\n%d passed, %d failed, %d skipped\n", count["pass"], count["fail"], count["skip"])
	return err
}

func printSlowest(out io.Writer, results []result) {
	slices.SortStableFunc(results, func(a, b result) int { return cmp.Compare(b.Seconds, a.Seconds) })
	fmt.Fprintln(out, "\nSlowest tests")
	for _, r := range results[:min(len(results), slowestShown)] {
		fmt.Fprintf(out, "%8v  %v\n", duration(r.Seconds), r.testID)
	}
}

// tierCounts counts tests by the first tier in which they run.
type tierCounts struct {
	quick, ci, soak int
	// shortened is how many of the quick tests ran in a short form.
	shortened int
}

func countTiers(declared []testID, quick []result) (counts tierCounts) {
	ranQuickly, shortened := map[testID]bool{}, map[testID]bool{}
	for _, r := range quick {
		ranQuickly[r.testID] = r.Outcome != "skip"
		if r.Shortened {
			shortened[r.topLevel()] = true
		}
	}
	for _, id := range declared {
		switch {
		case id.isSoak():
			counts.soak++
		case ranQuickly[id]:
			counts.quick++
			if shortened[id] {
				counts.shortened++
			}
		default:
			counts.ci++
		}
	}
	return counts
}

// printStages returns an error if a stage did not pass. CPU time varies with the machine, so a stage that is over its
// budget is only named.
func printStages(out io.Writer, dir string, stages []string, budgets map[string]time.Duration) error {
	const row = "%-18s %8v %8v %8v  %s\n"
	var failed, overBudget []string
	var total, totalBudget time.Duration
	fmt.Fprintf(out, "\n"+row, "Stage", "Wall", "CPU", "Budget", "Result")
	for _, name := range stages {
		var wall, user, system float64
		var outcome string
		text, err := os.ReadFile(filepath.Join(dir, name+".time"))
		if err == nil {
			_, err = fmt.Sscan(string(text), &wall, &user, &system, &outcome)
		}
		if err != nil {
			outcome = "unfinished"
		}
		if outcome != "passed" {
			failed = append(failed, name)
		}
		cpu := duration(user + system)
		if budget, ok := budgets[name]; !ok {
			overBudget = append(overBudget, name+" (it has none)")
		} else if cpu > budget {
			overBudget = append(overBudget, name)
		}
		total += cpu
		totalBudget += budgets[name]
		fmt.Fprintf(out, row, name, duration(wall), cpu, budgets[name], outcome)
	}
	fmt.Fprintf(out, row, "all", "", total, totalBudget, "")
	if len(overBudget) > 0 {
		fmt.Fprintf(out, "\nOver their CPU budget in %s: %s\n", budgetPage, strings.Join(overBudget, ", "))
	}
	if len(failed) > 0 {
		return fmt.Errorf("these stages did not pass: %s; their logs are in %s", strings.Join(failed, ", "), dir)
	}
	return nil
}

func duration(seconds float64) time.Duration {
	return time.Duration(seconds * float64(time.Second)).Round(time.Second)
}
