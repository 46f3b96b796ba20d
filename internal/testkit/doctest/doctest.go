// Package doctest keeps the generated pages of the manual in step with the code. A test named TestReference* renders a page and passes it to
// [Check]; `make docs` runs those tests with MORTARMQ_UPDATE_DOCS=1 to rewrite the pages.
package doctest

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Check fails the test unless the file at path, which is relative to the module root, holds exactly content. With MORTARMQ_UPDATE_DOCS=1 it writes
// the file instead.
func Check(t testing.TB, path, content string) {
	t.Helper()
	file := filepath.Join(Root(t), filepath.FromSlash(path))
	if os.Getenv("MORTARMQ_UPDATE_DOCS") == "1" {
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(content), 0o644)); err != nil {
			t.Fatal(err)
		}
		return
	}
	stored, err := os.ReadFile(file)
	if err != nil {
		t.Errorf("%v; run `make docs`", err)
	} else if string(stored) != content {
		t.Errorf("%s is stale; run `make docs`\n%s", path, firstDifference(string(stored), content))
	}
}

// Root returns the nearest directory at or above the working directory that has a go.mod.
func Root(t testing.TB) string {
	t.Helper()
	dir, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	for ; ; dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir
		}
		if dir == filepath.Dir(dir) {
			t.Fatal("no go.mod at or above the working directory")
		}
	}
}

// Row renders one line of a Markdown table. Pipes and line breaks stay inside their cell.
func Row(cells ...string) string {
	escape := strings.NewReplacer("|", `\|`, "\n", " ")
	var b strings.Builder
	for _, cell := range cells {
		b.WriteString("| " + escape.Replace(cell) + " ")
	}
	return b.String() + "|\n"
}

// Header renders the first two lines of a Markdown table.
func Header(columns ...string) string {
	return Row(columns...) + strings.Repeat("|---", len(columns)) + "|\n"
}

func firstDifference(stored, generated string) string {
	a, b := strings.SplitAfter(stored, "\n"), strings.SplitAfter(generated, "\n")
	i := 0
	for i < min(len(a), len(b))-1 && a[i] == b[i] {
		i++
	}
	return fmt.Sprintf("line %d\n   stored: %q\ngenerated: %q", i+1, a[i], b[i])
}
