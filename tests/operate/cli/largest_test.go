package cli

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestCLI_EveryToolHandlesTheLargestMessages(t *testing.T) {
	t.Parallel()
	dir, key := t.TempDir(), strings.Repeat("k", protocol.MaxKeyLen)
	value := "bad" + strings.Repeat("x", protocol.MaxValueLen-3) // reject dead-letters it
	lines := strings.Repeat(value+"\n", 2)
	defaults := site.Config{"journal_file_bytes": nil, "tail_bytes": nil} // one message would fill a small journal
	d := startWith(t, filepath.Join(dir, "data"), defaults)
	do := func(stdin string, args ...string) string {
		t.Helper()
		return run(t, d, 0, stdin, args...)
	}
	prints := func(args ...string) {
		t.Helper()
		if n := strings.Count(do("", args...), value); n != 2 {
			t.Fatalf("%.20q prints %d of 2 messages", args, n)
		}
	}
	do("", "topics", "create", "t", "--partitions", "1")
	do(lines, "pub", "t", "--key", key, "--compression", "zstd") // stored as batches
	prints("sub", "t", "--exit-empty")
	prints("find", "t", "--key", key)
	reject(t, d, "t", "g", 2)
	await.Equal(t, "the dead letters are listed", 2, func() int {
		return strings.Count(do("", "dlq", "list", "g"), "\n")
	})
	prints("dlq", "export", "g")
	if out := do("", "trace", "t", "0", "2"); !strings.Contains(out, "dead-letter") {
		t.Errorf("trace prints %q", out)
	}
	_, refusal := runBoth(t, d, 4, "", "dlq", "redrive", "g")
	wantCount(t, refusal, "no room for the header that names its group", 1)
	wantOutput(t, do("", "dlq", "redrive", "g", "--all-groups"), "2\t0\t0\n")

	backup, restored := filepath.Join(dir, "backup"), filepath.Join(dir, "restored")
	do("", "backup", backup)
	do("", "restore", backup, "--data-dir", restored)
	do("", "dump", "--check", restored)
	d = startWith(t, restored, defaults)
	prints("sub", "t", "--group", "g", "--count", "2")
}
