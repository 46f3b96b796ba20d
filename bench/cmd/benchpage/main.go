// Command benchpage fills the marked sections of Markdown pages, such as docs/perf.md, from the results of a
// mortarbench run, and writes their charts.
package main

import (
	"fmt"
	"os"

	"github.com/mortarmq/mortarmq/bench"
)

func main() {
	if len(os.Args) < 3 {
		fmt.Fprintln(os.Stderr, "usage: benchpage RUN/results.jsonl PAGE...")
		os.Exit(2)
	}
	if err := run(os.Args[1], os.Args[2:]); err != nil {
		fmt.Fprintln(os.Stderr, "benchpage:", err)
		os.Exit(1)
	}
}

func run(results string, pages []string) error {
	f, err := os.Open(results)
	if err != nil {
		return err
	}
	defer f.Close()
	env, samples, err := bench.ReadJSONLines(f)
	if err != nil {
		return fmt.Errorf("%s: %w", results, err)
	}
	for _, page := range pages {
		if err := bench.UpdatePage(page, env, samples); err != nil {
			return err
		}
	}
	return nil
}
