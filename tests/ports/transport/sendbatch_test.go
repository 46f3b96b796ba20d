package transport

import (
	"bytes"
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// damagingConn flips a bit of target the first time that it is written.
type damagingConn struct {
	net.Conn
	target []byte
	done   *atomic.Bool
}

func (c damagingConn) Write(b []byte) (int, error) {
	if at := bytes.Index(b, c.target); at >= 0 && !c.done.Swap(true) {
		b = bytes.Clone(b)
		b[at] ^= 1
	}
	return c.Conn.Write(b)
}

func TestSendBatch_DamageInTransitFailsOneFrameWhichCanBeRetriedAlone(t *testing.T) {
	t.Parallel()
	const count, damaged = 2000, 900
	r, ctx := startBatchRig(t), site.Context(t)
	var done atomic.Bool
	c := site.Dial(t, r.ClientAddr, client.WithDialer(func(ctx context.Context, network, addr string) (net.Conn,
		error) {
		nc, err := new(net.Dialer).DialContext(ctx, network, addr)
		return damagingConn{nc, valueOf(damaged), &done}, err
	}))
	p, err := c.NewProducer(ctx, "t", client.ProducerOptions{})
	check(t, err)
	records := make([]client.Record, count)
	for i := range records {
		records[i].Value = valueOf(uint64(i))
	}
	result, err := p.SendBatch(ctx, records)
	if !errors.Is(err, protocol.CodeBadBatch) {
		t.Fatalf("SendBatch: %v", err)
	}
	stored, failed := map[uint64][]byte{}, 0
	for i, record := range records {
		place, err := result.At(i)
		if i == damaged && err == nil {
			t.Fatal("the damaged record was stored")
		}
		if err != nil {
			failed++
			place, err = p.Send(ctx, record)
			check(t, err)
		}
		stored[place.Sequence] = record.Value
	}
	if n, err := r.Stored("t"); err != nil || n != count || len(stored) != count || failed > count/2 {
		t.Fatalf("%d records failed; %d are stored, under %d reported sequences (%v)", failed, n, len(stored), err)
	}
	k, err := c.NewConsumer(ctx, "t", "g", client.ConsumerOptions{})
	check(t, err)
	running, stop := context.WithCancel(ctx)
	defer stop()
	check(t, k.RunBatch(running, func(_ context.Context, b *client.Batch) error {
		for _, m := range b.Messages {
			if !bytes.Equal(m.Value, stored[m.Sequence]) {
				t.Errorf("message %d is %q", m.Sequence, m.Value)
			}
			delete(stored, m.Sequence)
			if len(stored) == 0 {
				stop()
			}
		}
		return nil
	}))
	if len(stored) > 0 {
		t.Errorf("%d messages did not arrive", len(stored))
	}
}
