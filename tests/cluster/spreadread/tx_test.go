package spreadread

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
)

func (r *rig) txProducer(c *client.Client, opts client.TxProducerOptions) *client.TxProducer {
	p, err := c.NewTxProducer(r.Ctx, topic, "checkout", opts)
	r.OK(err)
	r.Cleanup(func() { p.Close() })
	return p
}

// prepareEverywhere prepares one transaction in each partition, with that as its value.
func (r *rig) prepareEverywhere(opts client.TxProducerOptions) map[client.TxHandle]bool {
	var partition uint16
	opts.Route = func([]byte, uint16) uint16 { return partition }
	p, handles := r.txProducer(r.Client, opts), map[client.TxHandle]bool{}
	for ; int(partition) < r.Route.Partitions(); partition++ {
		h, err := p.Prepare(r.Ctx, client.Record{Value: fmt.Append(nil, partition)})
		r.OK(err)
		if h.Partition != partition {
			r.Fatalf("handle %v for partition %d", h, partition)
		}
		handles[h] = true
	}
	return handles
}

func TestTx_HandlesFindTheirReplicaGroup(t *testing.T) {
	r := newRig(t, harness.GroupsOptions{Count: 3}, 1, 2)
	older := r.txProducer(r.Dial(1), client.TxProducerOptions{})
	r.Grow(2)
	handles := r.prepareEverywhere(client.TxProducerOptions{})
	for _, filter := range []client.TxFilter{{}, {Topic: topic}, {Group: "checkout"}} {
		listed, n := map[client.TxHandle]bool{}, 0
		for tx, err := range r.Dial(1).PendingTxs(r.Ctx, filter) {
			r.OK(err)
			listed[tx.Handle], n = true, n+1
		}
		if n != len(handles) || !maps.Equal(listed, handles) {
			t.Errorf("%+v lists %d: %v, want %v", filter, n, listed, handles)
		}
	}
	for h := range handles {
		parsed, err := client.ParseTxHandle(h.String())
		r.OK(err)
		_, err = older.Commit(r.Ctx, parsed)
		r.OK(err)
		if err := older.Rollback(r.Ctx, h); !errors.Is(err, client.ErrTxCommitted) {
			t.Errorf("rolling back %v after its commit: %v", h, err)
		}
	}
	reader, err := r.Client.NewReader(r.Ctx, topic, client.ReaderOptions{})
	r.OK(err)
	r.read(reader, r.Tally(), 5)
	if _, err := older.Commit(r.Ctx, client.TxHandle{Topic: topic, Group: "checkout", Partition: 5}); !errors.Is(err, protocol.CodeUnknownPartition) {
		t.Errorf("a partition beyond the last share: %v", err)
	}
	for i := range 20 {
		key := fmt.Append(nil, "key", i)
		h, err := older.Prepare(r.Ctx, client.Record{Key: key})
		r.OK(err)
		if int(h.Partition) != r.Route.KeyPartition(key) {
			t.Errorf("key %s went to partition %d, want %d", key, h.Partition, r.Route.KeyPartition(key))
		}
	}
}

func TestTx_ChecksComeFromAllShares(t *testing.T) {
	r := newRig(t, harness.GroupsOptions{}, 1, 2)
	handles := r.prepareEverywhere(client.TxProducerOptions{CheckAfter: 100 * time.Millisecond, CheckInterval: 100 * time.Millisecond, MaxChecks: 10_000})
	r.txProducer(r.Client, client.TxProducerOptions{Check: func(_ context.Context, c client.TxCheck) (client.TxDecision, error) {
		if !handles[c.Handle] {
			t.Errorf("asked about %v", c.Handle)
		}
		return client.TxCommit, nil
	}})
	reader, err := r.Client.NewReader(r.Ctx, topic, client.ReaderOptions{})
	r.OK(err)
	r.read(reader, r.Tally(), 3)
}

func TestTx_KeylessAvoidADeadReplicaGroupAndHandlesWaitForIt(t *testing.T) {
	r := newRig(t, harness.GroupsOptions{}, 1, 3)
	var waiting client.TxHandle
	for h := range r.prepareEverywhere(client.TxProducerOptions{}) {
		if h.Partition == 2 {
			waiting = h
		}
	}
	r.Groups[1].Kill()
	p := r.txProducer(r.Client, client.TxProducerOptions{})
	for range 20 {
		h, err := p.Prepare(r.Ctx, client.Record{})
		r.OK(err)
		if h.Partition != 0 {
			t.Fatalf("prepared %v", h)
		}
	}
	r.RefusedBy("g1", func(ctx context.Context) error { return p.Rollback(ctx, waiting) })
	r.RefusedBy("g1", func(ctx context.Context) (err error) {
		for _, err = range r.Client.PendingTxs(ctx, client.TxFilter{}) {
		}
		return err
	})
	r.OK(r.Groups[1].Restart(r.Ctx))
	_, err := p.Commit(r.Ctx, waiting)
	r.OK(err)
}
