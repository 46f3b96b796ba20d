package load

import (
	"context"
	"net"
	"time"
)

// StartProxy listens on loopback until ctx ends, and forwards each connection to target. It holds the bytes of each
// direction back for half of roundTrip; see [Dial] for what such a delay tests. It returns its address.
func StartProxy(ctx context.Context, target string, roundTrip time.Duration) (string, error) {
	ln, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	context.AfterFunc(ctx, func() { _ = ln.Close() })
	go func() {
		for {
			near, err := ln.Accept()
			if err != nil {
				return
			}
			go relay(ctx, near, target, roundTrip/2)
		}
	}()
	return ln.Addr().String(), nil
}

// relay connects near to target until either of them closes.
func relay(ctx context.Context, near net.Conn, target string, delay time.Duration) {
	far, err := new(net.Dialer).DialContext(ctx, "tcp", target)
	if err != nil {
		_ = near.Close() // its owner dials again
		return
	}
	go forward(near, far, delay)
	forward(far, near, delay)
}
