package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
)

// maxLineBytes is far above the size at which go test -json splits a test's output.
const maxLineBytes = 16 << 20

// maxReasonRunes limits the reason for a failure. The log has all of it.
const maxReasonRunes = 600

// An event is a line of go test -json.
type event struct {
	Action, Package, Test, Output, OutputType, Key string
	Elapsed                                        float64
}

// A recorder holds each test's output until the test ends, and prints it unless the test passed or was skipped.
type recorder struct {
	out     io.Writer
	running map[testID]*runningTest // a package's own output is under an empty test name
	results []result
	failed  bool
}

type runningTest struct {
	lines     []string
	errors    []string // the lines that t.Error and t.Fatal wrote
	shortened bool
	// report is set by t.Attr("report", "true"): the test's log is printed even if it passes.
	report bool
}

func record(in io.Reader, out io.Writer) ([]result, error) {
	r := recorder{out: out, running: map[testID]*runningTest{}}
	lines := bufio.NewScanner(in)
	lines.Buffer(nil, maxLineBytes)
	for lines.Scan() {
		var e event
		if json.Unmarshal(lines.Bytes(), &e) != nil {
			e = event{Action: "build-output", Output: lines.Text() + "\n"}
		}
		r.apply(e)
	}
	r.failUnfinished(func(testID) bool { return true })
	switch {
	case lines.Err() != nil:
		return r.results, lines.Err()
	case r.failed:
		return r.results, errors.New("tests failed")
	case len(r.results) == 0:
		return nil, errors.New("no test ran")
	}
	return r.results, nil
}

func (r *recorder) apply(e event) {
	id := testID{strings.TrimPrefix(e.Package, module), e.Test}
	if e.Action == "start" || e.Action == "run" {
		r.running[id] = &runningTest{}
	}
	t := r.running[id]
	if t == nil { // the compiler's output, or that of a test that has ended
		fmt.Fprint(r.out, e.Output)
		return
	}
	switch e.Action {
	case "output":
		if !strings.HasPrefix(e.Output, "=== ") {
			t.lines = append(t.lines, e.Output)
		}
		if strings.HasPrefix(e.OutputType, "error") {
			t.errors = append(t.errors, e.Output)
		}
	case "attr":
		t.shortened = t.shortened || e.Key == "shortened"
		t.report = t.report || e.Key == "report"
	case "pass", "fail", "skip":
		if id.Test == "" {
			r.failUnfinished(func(other testID) bool { return other.Dir == id.Dir && other != id })
		}
		r.finish(id, e.Action, e.Elapsed)
	}
}

// failUnfinished ends tests that have no result, as after a panic or a timeout. Their output has the cause.
func (r *recorder) failUnfinished(matches func(testID) bool) {
	byName := func(a, b testID) int { return strings.Compare(a.String(), b.String()) }
	for _, id := range slices.SortedFunc(maps.Keys(r.running), byName) {
		if matches(id) {
			fmt.Fprintln(r.out, "--- UNFINISHED:", id)
			r.finish(id, "fail", 0)
		}
	}
}

func (r *recorder) finish(id testID, outcome string, seconds float64) {
	t := r.running[id]
	delete(r.running, id)
	r.failed = r.failed || outcome == "fail"
	last := len(t.lines) - 1 // the line with the outcome
	switch {
	case outcome == "fail" || t.report:
		fmt.Fprint(r.out, strings.Join(t.lines, ""))
	case outcome == "pass" && id.Test == "" && last >= 0:
		fmt.Fprint(r.out, t.lines[last])
	}
	if id.Test == "" {
		return
	}
	res := result{testID: id, Outcome: outcome, Seconds: seconds, Shortened: t.shortened}
	if outcome == "skip" && last > 0 {
		res.Reason = strings.TrimSpace(t.lines[last-1])
	}
	if outcome == "fail" {
		res.Reason = t.firstErrors()
		if res.Reason != "" { // the logs of programs may have pushed it far up
			fmt.Fprintln(r.out, "    because:", res.Reason)
		}
	}
	r.results = append(r.results, res)
}

// firstErrors returns the beginning of what a test has reported with t.Error and t.Fatal, on one line.
func (t *runningTest) firstErrors() string {
	words := strings.Fields(strings.Join(t.errors, ""))
	return fmt.Sprintf("%.*s", maxReasonRunes, strings.Join(words, " "))
}
