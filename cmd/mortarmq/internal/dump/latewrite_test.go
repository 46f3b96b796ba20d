//go:build linux

package dump

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"testing"
)

func TestDump_DoesNotWaitForItsOwnOutput(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{lockName, "check.txt"} {
		f, err := os.Create(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		if own := isOneOf(filepath.Join(dir, "check.txt"), f); own != (name == "check.txt") {
			t.Errorf("with output to %s, check.txt counts as that output: %t", name, own)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // any wait ends in an error
	if err := awaitLateWrites(ctx, dir, io.Discard); err != nil {
		t.Errorf("dump waited: %v", err)
	}
}
