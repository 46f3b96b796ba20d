package control

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/cmd/mortarctl/internal/control"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/spreadtest"
)

func TestRestoredGroup_ReplacesOnlyItsOriginal(t *testing.T) {
	r := spreadtest.New(t, harness.GroupsOptions{Binary: mortard}, 1, 1)
	backup, dataDir := t.TempDir(), filepath.Join(t.TempDir(), "data")
	harness.Run(t, mortarmq, "backup", backup, "--server", r.Groups[1].Addr(), "--timeout", await.Limit.String())
	r.Groups[1].Kill()
	harness.Run(t, mortarmq, "restore", backup, "--data-dir", dataDir, "--journal-file-bytes=4MiB")
	restored, err := harness.Start(r.Ctx, harness.Options{Binary: mortard, DataDir: dataDir,
		Config: map[string]any{"journal_file_bytes": 4 << 20, "tail_bytes": 4 << 20}})
	r.OK(err)
	t.Cleanup(restored.Kill)

	conn, err := control.Dial(r.Ctx, control.Group{Addrs: []string{restored.ClientAddr}})
	r.OK(err)
	defer conn.Close()
	stored, err := conn.StoredShares(r.Ctx)
	r.OK(err)
	as := func(name string, stored map[string]string) error {
		g := control.Group{Name: name, ClusterID: conn.ClusterID()}
		return control.CheckShares(g, []protocol.TopicRoute{r.Route}, stored)
	}
	refused := func(err error, want string) {
		t.Helper()
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	r.OK(as("g1", stored))
	refused(as("g0", stored), `backup of replica group "g1"`)
	refused(as("new", stored), `backup of replica group "g1"`)
	refused(as("g1", nil), "does not store the share")
	r.OK(as("new", nil))
}
