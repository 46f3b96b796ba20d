//go:build linux

package dump

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/wal"
)

func TestDump_UnfinishedTemporaryFilesAreNotDamage(t *testing.T) {
	dir := t.TempDir()
	put := func(name, content string) {
		t.Helper()
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	const index = "00000000000000000001.mqi"
	put("segment", string(logFile("MMQS", 1, 0, wal.Record{Sequence: 1, Value: []byte("v")})))
	put(index+".tmp", "")
	put("00000000000000000002.mqi.tmp", "MMQI\x01")
	mortarmq(t, "dump", "--check", dir).want(t, exit.OK, "")
	if r := mortarmq(t, "dump", dir); r.code != exit.OK || strings.Count(r.stdout, "\tunfinished\t") != 2 {
		t.Errorf("%+v", r)
	}
	put(index, "")
	if r := mortarmq(t, "dump", "--check", dir); r.code != exit.Local || !strings.Contains(r.stderr, "1 of 4") {
		t.Errorf("an empty index under its final name passes: %+v", r)
	}
}

func TestDump_AnEmptyLockFileIsNotDamage(t *testing.T) {
	dir := dataDir(t)
	if err := os.WriteFile(filepath.Join(dir, lockName), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	mortarmq(t, "dump", "--check", dir).want(t, exit.OK, "")
}
