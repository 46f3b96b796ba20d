//go:build linux

package dump

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/wal"
)

func TestDump_FindsAGapInACopiedPartition(t *testing.T) {
	dir := t.TempDir()
	put := func(name string, first wal.Sequence) {
		file := logFile("MMQS", 1, 0, wal.Record{Sequence: first}, wal.Record{Sequence: first + 1})
		if err := os.WriteFile(filepath.Join(dir, fmt.Sprintf(name, first)), file, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	put("%020d.mqs", 5)
	put("%020d.mqs", 9)
	put("kept-0-%d-21-1.mqs", 20)
	r := mortarmq(t, "dump", "--check", dir)
	if r.code != exit.Local || strings.Count(r.stdout, "\n") != 1 || !strings.Contains(r.stdout, " 7 to 8 are") {
		t.Errorf("%+v", r)
	}
	put("%020d.mqs", 7)
	mortarmq(t, "dump", "--check", dir).want(t, exit.OK, "")
}

func TestDump_ATopicThatIsBeingDeletedIsNotMissing(t *testing.T) {
	dir := dataDir(t)
	deleted := filepath.Join(dir, "topics/.deleted-3-0-1")
	if err := os.Rename(filepath.Join(dir, "topics/3"), deleted); err != nil {
		t.Fatal(err)
	}
	mortarmq(t, "dump", "--check", dir).want(t, exit.OK, "")
	if err := os.RemoveAll(deleted); err != nil {
		t.Fatal(err)
	}
	if r := mortarmq(t, "dump", "--check", dir); r.code != exit.Local || !strings.Contains(r.stdout, " 7 to 8 are") {
		t.Errorf("%+v", r)
	}
}

func TestDump_IgnoresTheTrash(t *testing.T) {
	dir := dataDir(t)
	trash := filepath.Join(dir, "topics/.trash-0")
	if err := os.Mkdir(trash, 0o750); err != nil {
		t.Fatal(err)
	}
	file := logFile("MMQS", 1, 0, wal.Record{Sequence: 1})
	if err := os.WriteFile(filepath.Join(trash, "1.old"), file[:20], 0o600); err != nil {
		t.Fatal(err)
	}
	mortarmq(t, "dump", "--check", dir).want(t, exit.OK, "")
}
