// Command benchpage fills the marked sections of Markdown pages, such as docs/perf.md, from the results of one or two
// mortarbench runs, and writes their charts. Of two runs, it publishes the less favorable one. The steady rows may
// come from any number of runs, all of which it publishes.
package main

import (
	"fmt"
	"os"
	"strings"

	"github.com/mortarmq/mortarmq/bench/report"
	"github.com/mortarmq/mortarmq/bench/results"
)

func main() {
	args, runs := os.Args[1:], 1
	for runs < len(args) && strings.HasSuffix(args[runs], ".jsonl") {
		runs++
	}
	if len(args) <= runs {
		fmt.Fprintln(os.Stderr, "usage: benchpage RUN/results.jsonl [OTHER/results.jsonl...] PAGE...")
		os.Exit(2)
	}
	if err := run(args[:runs], args[runs:]); err != nil {
		fmt.Fprintln(os.Stderr, "benchpage:", err)
		os.Exit(1)
	}
}

func run(files, pages []string) (err error) {
	runs := make([]report.Results, len(files))
	for i, file := range files {
		runs[i], err = readResults(file)
		if err != nil {
			return err
		}
	}
	for _, page := range pages {
		if err := report.UpdatePageFromRuns(page, runs...); err != nil {
			return err
		}
	}
	return nil
}

func readResults(path string) (r report.Results, err error) {
	f, err := os.Open(path)
	if err != nil {
		return r, err
	}
	defer f.Close()
	r.Env, r.Samples, err = results.ReadJSONLines(f)
	if err != nil {
		return r, fmt.Errorf("%s: %w", path, err)
	}
	return r, nil
}
