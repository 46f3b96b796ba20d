package main

import (
	"bytes"
	"errors"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

func TestRecord_ReadsWhatGoTestWrites(t *testing.T) {
	dir := t.TempDir()
	if err := os.CopyFS(dir, fstest.MapFS{
		"go.mod":           {Data: []byte("module " + strings.TrimSuffix(module, "/") + "\ngo 1.27\n")},
		"broken/a_test.go": {Data: []byte("package broken\nvar _ = undeclared\n")},
		"a/a_test.go": {Data: []byte(`package a
			import ("os"; "testing")
			func TestPass(t *testing.T) { t.Log("quiet") }
			func TestReport(t *testing.T) { t.Attr("report", "true"); t.Log("the tally") }
			func TestShort(t *testing.T) { t.Run("sub", func(t *testing.T) { t.Attr("shortened", "true") }) }
			func TestSkip(t *testing.T) { t.Skip("no disk") }
			func TestFail(t *testing.T) { t.Log("started"); t.Error("wrong\nvalue"); t.Log("broker logs") }
			func TestExit(t *testing.T) { t.Log("last words"); os.Exit(3) }`)},
	}); err != nil {
		t.Fatal(err)
	}
	events, _ := exec.Command("go", "test", "-C", dir, "-vet=off", "-json", "./...").Output()
	file := filepath.Join(dir, "results.json")
	var out strings.Builder
	if run([]string{"record", file}, bytes.NewReader(events), &out) == nil {
		t.Error("the failures were not reported")
	}
	for text, want := range map[string]bool{
		"quiet": false, "the tally": true, "broker logs": true, "last words": true, "undeclared": true,
		"    because: a_test.go:7: wrong value\n": true,
	} {
		if strings.Contains(out.String(), text) != want {
			t.Errorf("printed %q: %v\n%s", text, !want, &out)
		}
	}
	results, err := load(file)
	if err != nil || len(results) != 7 || !strings.HasSuffix(results[4].Reason, "no disk") || results[6].Outcome != "fail" {
		t.Fatalf("%#v, %v", results, err)
	}
	if reason := results[5].Reason; reason != "a_test.go:7: wrong value" {
		t.Errorf("the reason for the failure is %q", reason)
	}
	out.Reset()
	if err := run([]string{"shortened", file}, nil, &out); err != nil || out.String() != "-run=^(TestShort)$ ./a\n" {
		t.Errorf("%q, %v", &out, err)
	}
}

func TestRecord_FailsWithoutAResult(t *testing.T) {
	for _, events := range []string{"", "go: no such package", `{"Action":"run","Package":"a","Test":"TestA"}`} {
		if _, err := record(strings.NewReader(events), io.Discard); err == nil {
			t.Errorf("%q passed", events)
		}
	}
}

func TestSummary_FailsUnlessEverythingPassed(t *testing.T) {
	id := testID{"a", "TestA"}
	pass, skip := result{testID: id, Outcome: "pass"}, result{testID: id, Outcome: "skip"}
	short := result{testID: id, Outcome: "pass", Shortened: true}
	skippedSubtest := result{testID: testID{"a", "TestA/b"}, Outcome: "skip"}
	const passed = "3.5 2.0 1.0\npassed\n"
	for name, c := range map[string]struct {
		results            []result
		skips, stage, want string
	}{
		"passed in one stage": {[]result{skip, short, pass}, "", passed, ""},
		"listed skip":         {[]result{skip}, "# why\na TestA\n", passed, ""},
		"unexpected skip":     {[]result{skip}, "b TestA", passed, "a TestA was skipped"},
		"skipped subtest":     {[]result{pass, skippedSubtest}, "", passed, "a TestA/b was skipped"},
		"only shortened":      {[]result{short}, "", passed, "only with -short"},
		"not selected":        {nil, "", passed, "a TestA ran in no stage"},
		"failed once":         {[]result{pass, {testID: id, Outcome: "fail"}}, "a TestA", passed, "a TestA failed"},
		"failed stage":        {[]result{pass}, "", "1 1 1 failed", "did not pass: unit"},
		"killed stage":        {[]result{pass}, "", "", "did not pass: unit"},
		"malformed list":      {[]result{pass}, "\nTestA", passed, "skips.txt:2"},
	} {
		dir := t.TempDir()
		if err := save(filepath.Join(dir, "unit.json"), c.results); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, "unit.time"), []byte(c.stage), 0o600); err != nil {
			t.Fatal(err)
		}
		err := summarize(io.Discard, fstest.MapFS{
			skipList:      {Data: []byte(c.skips)},
			budgetPage:    {},
			"a/a_test.go": {Data: []byte("func TestA(t *testing.T) {}\nfunc TestSoakB(t *testing.T) {}\n")},
		}, dir, []string{"unit"})
		if (err == nil) != (c.want == "") || (err != nil && !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
	}
}

func TestSummary_NamesStagesOverTheirBudgetWithoutFailing(t *testing.T) {
	dir := t.TempDir()
	times := fstest.MapFS{}
	for _, stage := range []string{"test", "lint", "new"} {
		times[stage+".time"] = &fstest.MapFile{Data: []byte("50 60 20\npassed\n")}
	}
	pass := func(test string) result { return result{testID: testID{"a", test}, Outcome: "pass"} }
	skipped := result{testID: testID{"a", "TestB"}, Outcome: "skip", Shortened: true}
	if err := errors.Join(os.CopyFS(dir, times),
		save(filepath.Join(dir, "test.json"), []result{pass("TestA"), skipped}),
		save(filepath.Join(dir, "unit.json"), []result{pass("TestB"), pass("TestC")})); err != nil {
		t.Fatal(err)
	}
	var source, out strings.Builder
	for _, name := range []string{"TestA", "TestB", "TestC", "TestSoakD"} {
		source.WriteString("func " + name + "(t *testing.T) {}\n")
	}
	err := summarize(&out, fstest.MapFS{
		skipList:      {},
		budgetPage:    {Data: []byte("| `test` | the `core` | 1.2 | 1.5 |\n| `lint` | linters | 0.5 | 1 |\n")},
		"a/a_test.go": {Data: []byte(source.String())},
	}, dir, []string{"test", "lint", "new"})
	for _, want := range []string{budgetPage + ": lint, new (it has none)\n", "1 in make test, 2 more in CI, 1 in make soak"} {
		if err != nil || !strings.Contains(out.String(), want) {
			t.Errorf("got %v, want %q in:\n%s", err, want, &out)
		}
	}
}

func TestBudgets_EveryStageHasOne(t *testing.T) {
	budgets, err := loadBudgets(os.DirFS("../../.."))
	if err != nil {
		t.Fatal(err)
	}
	stages, err := exec.Command("make", "-s", "--no-print-directory", "-C", "../../..",
		"--eval", "stages: ; @echo test $(STAGES)", "stages").Output()
	if err != nil {
		t.Fatal(err)
	}
	got, want := slices.Sorted(maps.Keys(budgets)), slices.Sorted(strings.FieldsSeq(string(stages)))
	if !slices.Equal(got, want) {
		t.Errorf("%s has budgets for\n%v, but the stages are\n%v", budgetPage, got, want)
	}
}

func TestOmitted_GroupsSkipsByReasonAndCountsWhatIsLeft(t *testing.T) {
	results := []result{
		{testID: testID{"a", "TestA"}, Outcome: "pass", Shortened: true},
		{testID: testID{"a", "TestB"}, Outcome: "skip", Shortened: true, Reason: "a_test.go:1: too slow"},
	}
	for _, n := range []string{"1", "2", "3", "4", "5"} {
		reason := "a_test.go:" + n + ": no disk"
		results = append(results, result{testID: testID{"a", "TestA/" + n}, Outcome: "skip", Reason: reason})
	}
	dir := t.TempDir()
	if err := save(filepath.Join(dir, "test.json"), results); err != nil {
		t.Fatal(err)
	}
	var source, out strings.Builder
	for _, name := range []string{"TestA", "TestB", "TestC", "TestSoakD"} {
		source.WriteString("func " + name + "(t *testing.T) {}\n")
	}
	err := printOmitted(&out, fstest.MapFS{"a/a_test.go": {Data: []byte(source.String())}}, dir)
	for text, want := range map[string]bool{
		"\n  no disk\n    a TestA/1\n    a TestA/2\n    a TestA/3\n    and 2 more": true,

		"too slow": false, "run: 1, of which 1 in": true, "full form and 2 more": true, "soak: 1 more": true,
	} {
		if err != nil || strings.Contains(out.String(), text) != want {
			t.Errorf("printed %q: %v, %v\n%s", text, !want, err, &out)
		}
	}
}
