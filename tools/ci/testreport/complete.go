package main

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
)

const skipList = "tests/skips.txt"

var testDeclaration = regexp.MustCompile(`(?m)^func ((?:Test|Fuzz)\w*)\(\w* ?\*testing\.[TF]\)`)

// checkComplete returns an error unless every test in the tree passed in some stage and failed in none. So a test
// cannot leave CI unnoticed through a skip, a build tag or a pattern. Soak tests and those in skipList are exempt.
func checkComplete(tree fs.FS, declared []testID, results []result) error {
	maySkip, err := allowedSkips(tree)
	if err != nil {
		return err
	}
	ran, passed := map[testID]bool{}, map[testID]bool{}
	for _, r := range results {
		ran[r.testID] = true
		if r.Outcome == "pass" && !r.Shortened {
			passed[r.testID] = true
		}
	}
	var problems []string
	for _, r := range results {
		switch {
		case r.Outcome == "fail":
			problems = append(problems, strings.TrimSuffix(fmt.Sprintf("%v failed: %s", r.testID, r.Reason), ": "))
		case passed[r.testID] || maySkip[r.topLevel()]:
		case r.Outcome == "skip":
			problems = append(problems, fmt.Sprintf("%v was skipped and is not in %s: %s", r.testID, skipList, r.Reason))
		default:
			problems = append(problems, fmt.Sprintf("%v passed only with -short", r.testID))
		}
	}
	for _, id := range declared {
		if !ran[id] && !id.isSoak() {
			problems = append(problems, fmt.Sprintf("%v ran in no stage", id))
		}
	}
	if len(problems) == 0 {
		return nil
	}
	slices.Sort(problems)
	return errors.New(strings.Join(slices.Compact(problems), "\n"))
}

func declaredTests(tree fs.FS) (tests []testID, err error) {
	err = fs.WalkDir(tree, ".", func(file string, entry fs.DirEntry, err error) error {
		if err != nil || file == "." {
			return err
		}
		name := entry.Name()
		isOutput := file == "bin" || file == "data"
		if entry.IsDir() && (name[0] == '.' || name == "testdata" || name == "node_modules" || isOutput) {
			return fs.SkipDir
		}
		if !strings.HasSuffix(name, "_test.go") {
			return nil
		}
		source, err := fs.ReadFile(tree, file)
		for _, match := range testDeclaration.FindAllSubmatch(source, -1) {
			tests = append(tests, testID{path.Dir(file), string(match[1])})
		}
		return err
	})
	return tests, err
}

func allowedSkips(tree fs.FS) (map[testID]bool, error) {
	text, err := fs.ReadFile(tree, skipList)
	if err != nil {
		return nil, err
	}
	allowed := map[testID]bool{}
	for i, line := range strings.Split(string(text), "\n") {
		line, _, _ = strings.Cut(line, "#")
		switch fields := strings.Fields(line); len(fields) {
		case 0:
		case 2:
			allowed[testID{fields[0], fields[1]}] = true
		default:
			return nil, fmt.Errorf("%s:%d: expected a directory and a test name", skipList, i+1)
		}
	}
	return allowed, nil
}
