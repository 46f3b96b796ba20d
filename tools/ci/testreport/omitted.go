package main

import (
	"fmt"
	"io"
	"io/fs"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// namesShown is how many of the tests that were skipped for one reason are named.
const namesShown = 3

var sourceLocation = regexp.MustCompile(`^\w+\.go:\d+: `)

// printOmitted says what the run of `make test` whose results are in dir has not checked.
func printOmitted(out io.Writer, tree fs.FS, dir string) error {
	results, err := loadAll(dir, quickTarget)
	if err != nil {
		return err
	}
	declared, err := declaredTests(tree)
	if err != nil {
		return err
	}
	printSkipped(out, results, filepath.Join(dir, quickTarget+"*.json"))
	tiers := countTiers(declared, results)
	fmt.Fprintf(out, "\nTests run: %d, of which %d in a short form.\n", tiers.quick, tiers.shortened)
	fmt.Fprintf(out, "Left to CI (.ci/run): their full form and %d more, such as those of clusters, disk faults,\n"+
		"  older releases and other clients; the linters, the race detector and the cluster simulator.\n", tiers.ci)
	fmt.Fprintf(out, "Left to make soak: %d more, fuzzing and fresh seeds.\n", tiers.soak)
	return nil
}

// printSkipped groups the skipped tests by their reasons. It leaves out those that were skipped only to save time.
func printSkipped(out io.Writer, results []result, files string) {
	byReason := map[string][]string{}
	for _, r := range results {
		if r.Outcome == "skip" && !r.Shortened {
			reason := sourceLocation.ReplaceAllString(r.Reason, "")
			byReason[reason] = append(byReason[reason], r.String())
		}
	}
	if len(byReason) == 0 {
		return
	}
	fmt.Fprintln(out, "\nSkipped on this machine:")
	for _, reason := range slices.Sorted(maps.Keys(byReason)) {
		names := slices.Sorted(slices.Values(byReason[reason]))
		if more := len(names) - namesShown; more > 0 {
			names = append(names[:namesShown], fmt.Sprintf("and %d more, listed in %s", more, files))
		}
		fmt.Fprintf(out, "  %s\n    %s\n", reason, strings.Join(names, "\n    "))
	}
}
