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

// summarize reads what tools/stage and the record command saved in dir.
func summarize(out io.Writer, tree fs.FS, dir string, stages []string) error {
	files, err := filepath.Glob(filepath.Join(dir, "*.json"))
	if err != nil {
		return err
	}
	var results []result
	for _, file := range files {
		more, err := load(file)
		if err != nil {
			return err
		}
		results = append(results, more...)
	}
	printSlowest(out, results)
	err = errors.Join(printStages(out, dir, stages), checkComplete(tree, results))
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

func printStages(out io.Writer, dir string, stages []string) error {
	const row = "%-18s %8v %8v  %s\n"
	var failed []string
	var total float64
	fmt.Fprintf(out, "\n"+row, "Stage", "Wall", "CPU", "Result")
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
		total += user + system
		fmt.Fprintf(out, row, name, duration(wall), duration(user+system), outcome)
	}
	fmt.Fprintf(out, row, "all", "", duration(total), "")
	if len(failed) > 0 {
		return fmt.Errorf("these stages did not pass: %s; their logs are in %s", strings.Join(failed, ", "), dir)
	}
	return nil
}

func duration(seconds float64) time.Duration {
	return time.Duration(seconds * float64(time.Second)).Round(time.Second)
}
