package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func (r *rig) txProducer(c *client.Client, opts client.TxProducerOptions) (p *client.TxProducer) {
	r.t.Helper()
	r.do("transactional producer", func(ctx context.Context) (err error) {
		p, err = c.NewTxProducer(ctx, "orders", "checkout", opts)
		return err
	})
	r.t.Cleanup(func() { p.Close() })
	return p
}

// wantOrders waits until no transaction is pending, and checks that the topic has each of the values once and nothing else.
func (r *rig) wantOrders(c *client.Client, want map[string]int) {
	r.t.Helper()
	got := map[string]int{}
	await.Until(r.t, "no transaction is pending", func() (last error) {
		for tx, err := range c.PendingTxs(site.Context(r.t), client.TxFilter{Topic: "orders"}) {
			harness.Check(r.t, err)
			last = fmt.Errorf("pending: %+v", tx)
		}
		return last
	})
	r.do("read", func(ctx context.Context) error {
		reader, err := c.NewReader(ctx, "orders", client.ReaderOptions{StopAtEnd: true})
		for err == nil {
			var m client.StoredMessage
			if m, err = reader.Next(ctx); err == nil {
				got[strings.TrimSpace(string(m.Value))]++
			} else if errors.Is(err, io.EOF) {
				return reader.Close()
			}
		}
		return err
	})
	if !maps.Equal(got, want) {
		r.t.Errorf("the topic has %d distinct messages, want %d, once each: %v", len(got), len(want), got)
	}
}

func TestReplacedNodes_KnowPendingTransactionsAndOutcomes(t *testing.T) {
	t.Parallel()
	r := start(t, nil)
	c := r.client()
	r.declare(c, "orders")
	p := r.txProducer(c, client.TxProducerOptions{})
	var committed, pending client.TxHandle
	r.do("prepare", func(ctx context.Context) (err error) {
		committed, err = p.Prepare(ctx, client.Record{Value: []byte("early")})
		if err == nil {
			pending, err = p.Prepare(ctx, client.Record{Value: []byte("large" + strings.Repeat(" ", 1<<20-1000))})
		}
		if err == nil {
			_, err = p.Commit(ctx, committed)
		}
		return err
	})
	first := r.Leader()
	for _, i := range others(first) {
		r.Stop(i)
		if err := os.RemoveAll(r.Nodes[i].DataDir); err != nil {
			t.Fatal(err)
		}
		r.Launch(i)
		r.Await(i, "a voter again", harness.Follows)
	}
	r.Kill(first)
	r.do("commit", func(ctx context.Context) error {
		for i, h := range []client.TxHandle{committed, pending} {
			if sequence, err := p.Commit(ctx, h); err != nil || sequence != uint64(i+1) {
				return errors.Join(err, fmt.Errorf("transaction %d has sequence %d", i+1, sequence))
			}
		}
		return nil
	})
	r.wantOrders(c, map[string]int{"early": 1, "large": 1})
}
