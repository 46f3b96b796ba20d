package compat

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/await"
)

func TestTrash_AllowsARollbackAndIsEmptiedAfterTheUpgrade(t *testing.T) {
	t.Parallel()
	release := newest
	release.skipIfMissing(t)
	release.needPrograms(t)
	current.needPrograms(t)
	d := release.prepare(t, standalone)
	d.startAll(release)
	d.cli(release, "topics create kept").output(t)
	d.stopAll()

	// A real removal could end before the broker stops, so the test supplies what one leaves.
	trash := filepath.Join(d.Nodes[0].DataDir, "topics", ".trash-0")
	check(t, os.Mkdir(trash, 0o750))
	check(t, os.WriteFile(filepath.Join(trash, "1.old"), make([]byte, 12<<20), 0o600))
	d.startAll(release)
	if topics := d.cli(release, "topics list").output(t); !strings.Contains(topics, "kept") {
		t.Errorf("after the rollback the topics are %q", topics)
	}
	d.stopAll()

	d.startAll(current)
	await.True(t, "the trash is gone", func() bool {
		_, err := os.Stat(trash)
		return errors.Is(err, fs.ErrNotExist) &&
			strings.Contains(d.get("/metrics"), `mortarmq_shard_removal_pending_bytes{shard="0"} 0`)
	})
}
