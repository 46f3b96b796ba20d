package compat

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestGoAPI_HasNoIncompatibleChanges(t *testing.T) {
	needRelease(t)
	const module = "github.com/mortarmq/mortarmq"
	apidiff := os.Getenv("MORTARMQ_APIDIFF")
	if apidiff == "" {
		t.Skip("MORTARMQ_APIDIFF is not set; `make compat` installs apidiff and sets it")
	}
	dir, err := fromRelease(filepath.Base(apidiff), func(src, out string) error {
		_, err := tool(src, apidiff, "-m", "-w", filepath.Join(out, "api"), module)
		return err
	})
	check(t, err)
	// apidiff skips internal packages, and exits with 0 whatever it finds.
	report, err := tool(root, apidiff, "-m", "-incompatible", filepath.Join(dir, "api"), module)
	check(t, err)
	for change := range strings.Lines(report) {
		// Commands cannot be imported.
		if name, _, _ := strings.Cut(change, ":"); !strings.Contains(name, "/cmd/") {
			t.Errorf("incompatible change %s", strings.TrimSpace(change))
		}
	}
}
