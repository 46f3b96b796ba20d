package handshake

import (
	"context"
	"crypto/tls"
	"net"
	"time"

	"github.com/mortarmq/mortarmq/internal/netdial"
)

// Dial is tls.Dialer.DialContext for a handshake that computes only with a place.
func (q *Queue) Dial(ctx context.Context, addr string, config *tls.Config) (net.Conn, error) {
	tcp, err := netdial.Dialer{}.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	if config.ServerName == "" {
		config = config.Clone()
		config.ServerName, _, _ = net.SplitHostPort(addr) // it was good enough to dial
	}
	c := q.Begin(tcp.(*net.TCPConn), time.Time{}, nil)
	defer c.Finish()

	// A client generates its keys before it reads anything.
	stop := context.AfterFunc(ctx, func() { _ = tcp.Close() })
	if err = c.acquire(); !stop() {
		err = ctx.Err()
	}
	secured := tls.Client(c, config)
	if err == nil {
		err = secured.HandshakeContext(ctx)
	}
	if err != nil {
		_ = tcp.Close()
		return nil, err
	}
	return secured, nil
}
