package routes

import (
	"context"
	"errors"
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestMain(m *testing.M) { site.Main(m) }

func wantCode(t *testing.T, what string, err error, code protocol.ErrorCode) {
	t.Helper()
	if !errors.Is(err, code) {
		t.Errorf("%s: got %v, want %s", what, err, code.Name())
	}
}

func startGroups(t *testing.T, count, nodes int) (context.Context, harness.Groups) {
	t.Helper()
	s := site.Start(t, site.Options{Groups: count, Nodes: nodes, Config: site.Config{"metadata_snapshot_records": 4}})
	return site.Context(t), s.Routes()
}

func connect(t *testing.T, dial func(addr, token string) (*harness.Conn, error), addr string) *harness.Conn {
	t.Helper()
	c, err := dial(addr, "")
	harness.Check(t, err)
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
