package sickdisk

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

func TestPowerCut_KeepsOnlyWhatReachedTheDevice(t *testing.T) {
	t.Parallel()
	needSupport(t)
	d, err := New(minSize)
	must(t, err)
	t.Cleanup(func() { must(t, d.Close()) })
	must(t, write(d, "flushed"))
	must(t, d.Hang())
	written := make(chan error, 1)
	go func() { written <- write(d, "held") }()
	await.True(t, "a request is held", func() bool { return stats(t, d).Held > 0 })

	dir := t.TempDir()
	must(t, d.CopyAfterPowerCut(dir))
	must(t, d.Heal())
	must(t, <-written)
	for name, want := range map[string]bool{"flushed": true, "held": false} {
		if got, err := os.ReadFile(filepath.Join(dir, name)); bytes.Equal(got, block) != want {
			t.Errorf("the %s file has %d bytes (%v)", name, len(got), err)
		}
	}
}
