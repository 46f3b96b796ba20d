package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestDump_NamesWhatIsMissing(t *testing.T) {
	t.Parallel()
	dir, aside := t.TempDir(), filepath.Join(t.TempDir(), "aside")
	config := site.Config{"shards": 2, "segment_max_bytes": 64 << 10}
	d := startWith(t, dir, config)
	run(t, d, 0, "", "topics", "create", "t", "--partitions", "1")
	for range 4 {
		run(t, d, 0, hostileText(1500), "pub", "t")
	}
	run(t, d, 0, "", "sub", "t", "--group", "g", "--exit-empty")
	if err := d.Stop(harness.DefaultStopTimeout); err != nil {
		t.Fatal(err)
	}
	wantOutput(t, run(t, d, 0, "", "dump", "--check", dir), "")

	partition := filepath.Join(dir, "shard-1/topics/1/0")
	segments, _ := filepath.Glob(filepath.Join(partition, "*.mqs"))
	if len(segments) < 3 {
		t.Fatalf("segments: %v", segments)
	}
	var bases []int
	for _, path := range segments {
		base, _ := strconv.Atoi(strings.TrimSuffix(filepath.Base(path), ".mqs"))
		bases = append(bases, base)
	}
	bases = append(bases, 6001)
	gap := func(i int) string { return fmt.Sprintf("sequences %d to %d are missing", bases[i], bases[i+1]-1) }
	move := func(from, to string) {
		if err := os.Rename(from, to); err != nil {
			t.Fatal(err)
		}
	}
	check := func(gone, checked, want string) {
		move(gone, aside)
		if out := run(t, d, 1, "", "dump", "--check", checked); !strings.Contains(out, want) {
			t.Errorf("without %s, want %q in:\n%s", gone, want, out)
		}
		move(aside, gone)
	}
	for _, i := range []int{0, 1, len(segments) - 1} {
		check(segments[i], dir, gap(i))
		check(segments[i], partition, gap(i))
	}
	for gone, want := range map[string]string{
		"shard-1/topics/1":                  "sequences 1 to 6000 are missing",
		"shard-1":                           "the journal of shard 1 is missing",
		"journal":                           "the journal of shard 0 is missing",
		"journal/0/journal-000001.mmj":      "none of the journal's files",
		"journal/0/dedup.mmdd":              "the deduplication snapshot is missing",
		"shard-1/journal/1/partitions.mmck": "the checkpoint table is missing",
		"shard-1/ledger/1/delivery.mql":     "stream=ledger sequence=1 ",
		"metadata":                          "stream=metadata sequence=1 ",
		"layout.json":                       "layout is missing",
	} {
		check(filepath.Join(dir, gone), dir, want)
	}

	move(segments[1], aside)
	startWith(t, dir, config)
	await.True(t, "the broker reports the gap, which nobody reads", func() bool {
		reports, _ := filepath.Glob(filepath.Join(partition, "quarantine-*.json"))
		if len(reports) == 0 {
			return false
		}
		b, _ := os.ReadFile(reports[0])
		return strings.Contains(string(b), gap(1))
	})
}
