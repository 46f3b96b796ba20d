// Command benchpage regenerates the machine description, tables and chart of docs/perf.md from the results of a mortarbench run.
package main

import (
	"fmt"
	"os"

	"github.com/mortarmq/mortarmq/bench"
)

func main() {
	if len(os.Args) != 3 {
		fmt.Fprintln(os.Stderr, "usage: benchpage bench-results/RUN/results.jsonl docs/perf.md")
		os.Exit(2)
	}
	if err := run(os.Args[1], os.Args[2]); err != nil {
		fmt.Fprintln(os.Stderr, "benchpage:", err)
		os.Exit(1)
	}
}

func run(results, page string) error {
	f, err := os.Open(results)
	if err != nil {
		return err
	}
	defer f.Close()
	env, samples, err := bench.ReadJSONLines(f)
	if err != nil {
		return fmt.Errorf("%s: %w", results, err)
	}
	return bench.UpdatePage(page, env, samples)
}
