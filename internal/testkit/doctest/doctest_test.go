package doctest

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

type recorder struct {
	testing.TB
	failure string
}

func (r *recorder) Errorf(format string, args ...any) { r.failure = fmt.Sprintf(format, args...) }

func TestCheck_FailsUntilThePageIsUpdated(t *testing.T) {
	root := t.TempDir()
	os.WriteFile(filepath.Join(root, "go.mod"), nil, 0o644)
	os.Mkdir(filepath.Join(root, "pkg"), 0o755)
	t.Chdir(filepath.Join(root, "pkg"))
	for _, step := range []struct{ update, content, failure string }{
		{"", "a\nb\n", filepath.Join(root, "docs", "page.md")},
		{"1", "a\nb\n", ""},
		{"", "a\nb\n", ""},
		{"", "a\nc\n", "line 2"},
		{"", "a\nb", "line 2"},
		{"", "a\nb\nc\n", "line 3"},
	} {
		t.Setenv("MORTARMQ_UPDATE_DOCS", step.update)
		r := &recorder{TB: t}
		Check(r, "docs/page.md", step.content)
		if (r.failure == "") != (step.failure == "") || !strings.Contains(r.failure, step.failure) {
			t.Errorf("%+v: got %q", step, r.failure)
		}
	}
}

func TestTable_EscapesCells(t *testing.T) {
	if got, want := Header("a", "b")+Row("x|y", "1\n2"), "| a | b |\n|---|---|\n| x\\|y | 1 2 |\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
