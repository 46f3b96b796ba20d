package routes

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// hangTimeout ends a test that makes no progress.
const hangTimeout = 4 * time.Minute

var mortard string

func TestMain(m *testing.M) {
	harness.Main(m, harness.Programs{Mortard: &mortard, Race: harness.Race})
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantCode(t *testing.T, what string, err error, code protocol.ErrorCode) {
	t.Helper()
	if !errors.Is(err, code) {
		t.Errorf("%s: got %v, want %s", what, err, code.Name())
	}
}

func startGroups(t *testing.T, count int, clustered bool) (context.Context, harness.Groups) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
	t.Cleanup(cancel)
	groups, err := harness.StartGroups(ctx, harness.GroupsOptions{
		Binary: mortard, Dir: t.TempDir(), Count: count, Clustered: clustered,
		Config: map[string]any{"journal_file_bytes": 8 << 20, "metadata_snapshot_records": 4},
	})
	check(t, err)
	t.Cleanup(groups.Close)
	return ctx, groups
}

func connect(t *testing.T, dial func(addr, token string) (*harness.Conn, error), addr string) *harness.Conn {
	t.Helper()
	c, err := dial(addr, "")
	check(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

type request interface{ AppendFrame(dst []byte) []byte }

func ask(c *harness.Conn, r request) ([]byte, error) {
	frame := r.AppendFrame(nil)
	return c.Request(protocol.Op(frame[protocol.LengthSize]), frame)
}

func askRoutes(c *harness.Conn, q protocol.RouteQuery) (result protocol.RouteResult, err error) {
	b, err := ask(c, &q)
	if err == nil {
		err = result.Decode(b)
	}
	return result, err
}
