package cli

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestDevices_AreUsedAndReportedWhenExchanged(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	one, two, aside := filepath.Join(dir, "shard-1"), filepath.Join(dir, "shard-2"), filepath.Join(dir, "aside")
	for _, mount := range []string{one, two, filepath.Join(dir, "journal")} {
		if err := os.MkdirAll(filepath.Join(mount, "lost+found"), 0o750); err != nil {
			t.Fatal(err)
		}
	}
	d := startWith(t, dir, site.Config{"shards": 0})
	run(t, d, 0, "", "topics", "create", "t")
	run(t, d, 0, "a\n", "pub", "t")
	if err := d.Stop(harness.DefaultStopTimeout); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(filepath.Join(two, "journal", "2")); err != nil {
		t.Fatalf("the last device is not used: %v", err)
	}
	wantOutput(t, run(t, d, 0, "", "dump", "--check", dir), "")
	wantOutput(t, run(t, d, 0, "", "dump", "--check", one), "")

	if err := errors.Join(os.Rename(one, aside), os.Rename(two, one), os.Rename(aside, two)); err != nil {
		t.Fatal(err)
	}
	want := one + " holds the data of shard 2, which belongs in " + two
	for _, args := range [][]string{{"dump", "--check", dir}, {"doctor", "--json", "--duration", "100ms", dir}} {
		if out := run(t, d, 1, "", args...); !strings.Contains(out, want) {
			t.Errorf("%s: want %q in:\n%s", args[0], want, out)
		}
	}
}
