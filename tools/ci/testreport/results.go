package main

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

const module = "github.com/mortarmq/mortarmq/"

// A testID names a test or subtest. Dir is its package's directory, relative to the repository's root.
type testID struct{ Dir, Test string }

func (id testID) String() string { return id.Dir + " " + id.Test }

// isSoak reports whether the test belongs to `make soak`, which selects tests by this prefix.
func (id testID) isSoak() bool { return strings.HasPrefix(id.Test, "TestSoak") }

func (id testID) topLevel() testID {
	id.Test, _, _ = strings.Cut(id.Test, "/")
	return id
}

type result struct {
	testID
	Outcome   string // pass, fail or skip
	Seconds   float64
	Shortened bool   `json:",omitempty"` // see internal/testkit/testsize
	Reason    string `json:",omitempty"` // of a skip or a failure
}

func save(path string, results []result) error {
	text, err := json.Marshal(results)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o750); err != nil {
		return err
	}
	return os.WriteFile(path, text, 0o600)
}

func load(path string) (results []result, err error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(text, &results); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return results, nil
}

// loadAll joins the results of the files in dir whose names begin with prefix.
func loadAll(dir, prefix string) (results []result, err error) {
	files, err := filepath.Glob(filepath.Join(dir, prefix+"*.json"))
	if err != nil {
		return nil, err
	}
	for _, file := range files {
		more, err := load(file)
		if err != nil {
			return nil, err
		}
		results = append(results, more...)
	}
	return results, nil
}

func printShortened(out io.Writer, path string) error {
	results, err := load(path)
	if err != nil {
		return err
	}
	names, dirs := map[string]bool{}, map[string]bool{}
	for _, r := range results {
		if r.Shortened {
			names[r.topLevel().Test], dirs["./"+r.Dir] = true, true
		}
	}
	if len(names) == 0 {
		return fmt.Errorf("%s has no shortened test; run make test", path)
	}
	_, err = fmt.Fprintf(out, "-run=^(%s)$ %s\n",
		strings.Join(slices.Sorted(maps.Keys(names)), "|"), strings.Join(slices.Sorted(maps.Keys(dirs)), " "))
	return err
}
