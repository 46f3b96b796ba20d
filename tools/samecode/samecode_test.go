package main

import (
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

var sample = map[string]string{
	"go.mod": "module sample\n\ngo 1.26\n",
	"cure.go": `package sample

// Limit is exported.
const Limit = 3

type helper interface{ helps() bool }

type base struct{ low, high int }

type cure struct{ base }

func (c *cure) helps() bool { return c.base.low < Limit }

func (c *cure) first() int  { return c.low }
func (c *cure) second() int { return c.high }

func describe(v any, outer int) (string, int) {
	switch x := v.(type) {
	case *cure:
		inner := x.first()
		return "cure", inner + outer
	case helper:
		return "helper", 0
	}
	return "", 0
}
`,
	"fast.go":      "//go:build uring\n\npackage sample\n\nvar fast = cure{base: base{low: 1}}\n",
	"slow.go":      "//go:build !uring\n\npackage sample\n\nvar slow = cure{}.high + 1\n",
	"os_darwin.go": "package sample\n\nconst system = 1\n",
	"cure_test.go": "package sample\n\nfunc TestCure() {}\n\nfunc Example() {\n\t// Output: one\n}\n",
}

func writeSample(t *testing.T, files map[string]string) (dir string) {
	t.Helper()
	dir = t.TempDir()
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func mustHash(t *testing.T, dir string, names renames) string {
	t.Helper()
	sum, err := hashPackage(dir, names)
	if err != nil {
		t.Fatal(err)
	}
	return sum
}

func TestHash_CatchesEveryPlantedChange(t *testing.T) {
	want := mustHash(t, writeSample(t, sample), nil)
	for name, change := range map[string]struct{ file, from, to string }{
		"operator":                  {"cure.go", "< Limit", "<= Limit"},
		"constant":                  {"cure.go", "= 3", "= 4"},
		"string":                    {"cure.go", `"cure"`, `"promotion"`},
		"field":                     {"cure.go", "c.base.low", "c.base.high"},
		"callee":                    {"cure.go", "x.first()", "x.second()"},
		"exported name":             {"cure.go", "Limit", "Max"},
		"captured variable":         {"cure.go", "inner", "outer"},
		"satisfied interface":       {"cure.go", "interface{ helps()", "interface{ assists()"},
		"build tag":                 {"fast.go", "build uring", "build uring || linux"},
		"code under another tag":    {"slow.go", "+ 1", "+ 2"},
		"code for another system":   {"os_darwin.go", "1", "2"},
		"output of an example":      {"cure_test.go", "one", "two"},
		"name of a test not listed": {"cure_test.go", "TestCure", "TestSoakCure"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			files := maps.Clone(sample)
			files[change.file] = strings.ReplaceAll(files[change.file], change.from, change.to)
			if mustHash(t, writeSample(t, files), nil) == want {
				t.Error("the hash is unchanged")
			}
		})
	}
}

func TestHash_IgnoresCommentsAndLayout(t *testing.T) {
	files := maps.Clone(sample)
	files["cure.go"] = strings.NewReplacer(
		"is exported", "bounds it", "{ return c.low }", "{\n// Why.\nreturn c.low\n}", "outer int)", "\nouter int,\n)",
	).Replace(files["cure.go"])
	if mustHash(t, writeSample(t, files), nil) != mustHash(t, writeSample(t, sample), nil) {
		t.Error("the hash has changed")
	}
}

func TestRename_KeepsTheHash(t *testing.T) {
	dir := writeSample(t, sample)
	want := mustHash(t, dir, nil)
	list := filepath.Join(writeSample(t, map[string]string{"list": "\uFEFF# comment\r\ncure promotion\r\nbase bounds\n" +
		"base.high upper\ncure.helps canVote\nhelper.helps canVote\ndescribe/x value\n" +
		"TestCure TestPromotion\ncure.go promotion.go\n"}), "list")
	var out strings.Builder
	for _, args := range [][]string{{"rename", list, dir}, {"hash", "-renamed", list, dir}} {
		if err := run(args, &out); err != nil {
			t.Fatal(err)
		}
	}
	if got := out.String(); got != want+" "+dir+"\n" {
		t.Errorf("printed %q, want the hash %s", got, want)
	}
	for file, text := range map[string]string{
		"promotion.go": "func (c *promotion) canVote() bool { return c.bounds.low", "slow.go": "promotion{}.upper",
		"fast.go": "promotion{bounds: bounds{low: 1}}", "cure_test.go": "TestPromotion",
	} {
		if got, err := os.ReadFile(filepath.Join(dir, file)); err != nil || !strings.Contains(string(got), text) {
			t.Errorf("%s lacks %q: %v\n%s", file, text, err, got)
		}
	}
}

func TestRename_ChangesNothingIfANameIsWrong(t *testing.T) {
	dir := writeSample(t, sample)
	for want, names := range map[string]renames{
		"has no cure.missing": {"cure": "promotion", "cure.missing": "x"},
		"fast.go is taken":    {"cure": "promotion", "cure.go": "fast.go"},
	} {
		if err := rename(dir, names); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
		if got, err := os.ReadFile(filepath.Join(dir, "cure.go")); err != nil || string(got) != sample["cure.go"] {
			t.Errorf("the file has changed: %v", err)
		}
	}
}
