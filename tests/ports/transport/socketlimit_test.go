package transport

import (
	"context"
	"net"
	"sync"
	"syscall"
	"testing"
)

// spareFiles is the part of the open-file limit that a crowd leaves to the rest of its test.
const spareFiles = 500

// socketLimit keeps a crowd within the open-file limit of its one process. A client whose handshake is slow dials
// several nodes at once.
type socketLimit chan struct{}

func newSocketLimit(t *testing.T) socketLimit {
	var files syscall.Rlimit
	check(t, syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files))
	return make(socketLimit, min(files.Cur, 1<<20)-spareFiles)
}

// fitClients returns how many of the wanted clients can keep a session and a watcher, while others dial. It skips the
// test if over a tenth do not fit.
func (l socketLimit) fitClients(t *testing.T, wanted int) int {
	const socketsPerClient, dialingSockets = 2, 1500
	clients := min(wanted, (cap(l)-dialingSockets)/socketsPerClient)
	if clients < wanted/10*9 {
		t.Skipf("raise the open-file limit to %d", wanted*socketsPerClient+dialingSockets+spareFiles)
	}
	return clients
}

// dial calls open once a socket is free.
func (l socketLimit) dial(ctx context.Context, open func() (net.Conn, error)) (net.Conn, error) {
	select {
	case l <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	release := sync.OnceFunc(func() { <-l })
	conn, err := open()
	if err != nil {
		release()
		return nil, err
	}
	return limitedConn{conn, release}, nil
}

type limitedConn struct {
	net.Conn
	release func()
}

func (c limitedConn) Close() error {
	defer c.release()
	return c.Conn.Close()
}
