package peer

import (
	"context"
	"net"
	"sync/atomic"
	"testing"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
)

// flippingConn flips one bit in the middle of the first write that only a round can fill.
type flippingConn struct {
	net.Conn
	flipped *atomic.Bool
}

func (c flippingConn) Write(b []byte) (int, error) {
	if len(b) > 10_000 && !c.flipped.Swap(true) {
		b = append([]byte(nil), b...)
		b[len(b)/2+100] ^= 1
	}
	return c.Conn.Write(b)
}

func TestDamage_OnTheLinkNeverReachesTheHandler(t *testing.T) {
	withAndWithoutTLS(t, func(t *testing.T, change func(o *Options)) {
		var flipped atomic.Bool
		nodes := newNodes(t, 2, func(o *Options) {
			change(o)
			o.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
				conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
				if err != nil {
					return nil, err
				}
				return flippingConn{conn, &flipped}, nil
			}
		})
		waitConnected(t, nodes)
		a, b := nodes[0], nodes[1]
		damaged, intact := appendAt(1), appendAt(2)
		a.Append(b.id, &damaged, randomBytes(100_000), nil)
		b.rec.wait(t, "the end of the connection", 1, disconnectedOn(peerwire.Log, a.id))
		a.rec.wait(t, "a new connection", 2, connectedOn(peerwire.Log, b.id))
		a.Append(b.id, &intact, randomBytes(100_000), nil)
		if got := b.rec.waitOne(t, "APPEND", a.id); got.append != intact {
			t.Errorf("the handler got %+v", got.append)
		}
	})
}

func TestChecksum_LeavesOutTheBodyOnlyWithTLS(t *testing.T) {
	header := make([]byte, peerwire.HeaderLen)
	for peer, coversBody := range map[Peer]bool{{}: true, {TLS: true}: false} {
		sums := &newSession(nil, &authenticatedConn{peer: peer}).checksums
		for _, h := range []*peerwire.Hasher{&sums.in, &sums.out} {
			if got := h.Sum(header, []byte{1}, nil) != h.Sum(header, []byte{2}, nil); got != coversBody {
				t.Errorf("with TLS %t, the checksum covers the body: %t", peer.TLS, got)
			}
		}
	}
}
