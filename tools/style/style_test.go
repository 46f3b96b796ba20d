// Package style holds the tests of the module's rules for statements and wording.
package style

import (
	"fmt"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// finding is one violation of a rule.
type finding struct {
	at      token.Pos
	problem string
}

// check applies all rules to one file, whose path is relative to the repository's root.
func check(t *testing.T, path string, source []byte) (problems []string) {
	t.Helper()
	positions := token.NewFileSet()
	file, err := parser.ParseFile(positions, path, source, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range slices.Concat(checkIfHeaders(file), checkMixedOperators(file), checkWording(path, file)) {
		problems = append(problems, fmt.Sprintf("%v: %s", positions.Position(f.at), f.problem))
	}
	return problems
}

func TestStyle_TheRepositoryFollowsTheRules(t *testing.T) {
	root, files := os.DirFS(filepath.Join("..", "..")), 0
	err := fs.WalkDir(root, ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || path == "." {
			return err
		}
		name := entry.Name()
		// This package has to spell out what it refuses.
		if entry.IsDir() && (name[0] == '.' || name == "node_modules" || path == "tools/style") {
			return fs.SkipDir
		}
		if entry.IsDir() || !strings.HasSuffix(name, ".go") {
			return nil
		}
		source, err := fs.ReadFile(root, path)
		if err != nil {
			return err
		}
		files++
		for _, problem := range check(t, path, source) {
			t.Error(problem)
		}
		return nil
	})
	if err != nil || files < 500 {
		t.Fatalf("checked %d files: %v", files, err)
	}
}

// wantProblems checks a function body as if it were in the file at path.
func wantProblems(t *testing.T, path, body string, want int) {
	t.Helper()
	if got := check(t, path, []byte("package p\nfunc _() {\n"+body+"\n}")); len(got) != want {
		t.Errorf("%s in %s: got %q, want %d problems", body, path, got, want)
	}
}
