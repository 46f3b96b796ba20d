package client

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

// A Reader of an empty topic is typically closed while it still connects to a follower.
func TestDivert_CancellationIsNotAFollowerFailure(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var log strings.Builder
	addrs, followersDialed := []string{"leader:1", "a:1", "b:1"}, 0
	cfg := config{link: link.DefaultConfig(), readPreference: ReadFollower}
	cfg.link.Logger = slog.New(slog.NewTextHandler(&log, nil))
	cfg.link.Dial = func(_ context.Context, _, addr string) (net.Conn, error) {
		if addr != addrs[0] {
			followersDialed++
			cancel()
			return nil, ctx.Err()
		}
		ours, theirs := net.Pipe()
		t.Cleanup(func() { theirs.Close() })
		go func() {
			theirs.Read(make([]byte, 1024))
			theirs.Write(fakeConnectResult.AppendOK(nil))
			theirs.Read(make([]byte, 1024))
		}()
		return ours, nil
	}
	c := newClient(t.Context(), cfg, addrs)
	defer c.Close()
	conn, err := c.link.Open(ctx, addrs[0], await.Limit)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	leader := &readConn{Conn: conn, role: protocol.NodeLeading, addrs: addrs}
	err = c.newReadNodeSelector("t").usePreferredNode(ctx, leader, func(*readConn) error { return nil })
	if !errors.Is(err, context.Canceled) || followersDialed != 1 || log.Len() > 0 {
		t.Errorf("got %v after dialing %d followers, with the log %q", err, followersDialed, log.String())
	}
}
