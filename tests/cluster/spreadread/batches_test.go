package spreadread

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/spreadtest"
)

// sendBatch publishes n records to each partition with one call. Their value is the global partition.
func (r *rig) sendBatch(n int) {
	r.Helper()
	p, err := r.Client.NewProducer(r.Ctx, topic, client.ProducerOptions{})
	r.OK(err)
	var records []client.Record
	var want []client.Result
	partitions := uint16(r.Route.Partitions())
	counts := make([]int, partitions)
	for i := 0; len(records) < n*int(partitions); i++ {
		key := fmt.Append(nil, i)
		if at := protocol.Route(key, partitions); counts[at] < n {
			counts[at]++
			records = append(records, client.Record{Key: key, Value: fmt.Append(nil, at)})
			want = append(want, client.Result{Partition: at, Sequence: uint64(counts[at])})
		}
	}
	result, err := p.SendBatch(r.Ctx, records)
	r.OK(errors.Join(err, p.Close(r.Ctx)))
	for i := range records {
		got, err := result.At(i)
		if err != nil || got.Partition != want[i].Partition || got.Sequence != want[i].Sequence {
			r.Fatalf("record %d: %+v, %v; want %+v", i, got, err, want[i])
		}
	}
}

// runBatches consumes into y. It fails sequence 7 of every partition once, and requires that only those come again.
func (r *rig) runBatches(group string, opts client.ConsumerOptions, y *spreadtest.Tally) *client.Consumer {
	const failing = 7
	k := r.Consume(group, opts, nil)
	var running sync.WaitGroup
	running.Go(func() {
		_ = k.RunBatch(r.Ctx, func(_ context.Context, b *client.Batch) error { // it ends with Close
			for _, m := range b.Messages {
				if m.Attempt > 1 && (m.Sequence != failing || m.Attempt > 2 || len(b.Messages) > 1) {
					r.Errorf("%s: attempt %d of %d/%d in a batch of %d",
						group, m.Attempt, b.Partition, m.Sequence, len(b.Messages))
				}
				if m.Sequence == failing && m.Attempt == 1 {
					m.Fail(errors.New("not yet"))
				} else {
					y.Add(b.Partition, m.Sequence, m.Value)
				}
			}
			return nil
		})
	})
	r.Cleanup(func() {
		k.Close(r.Ctx)
		running.Wait()
	})
	return k
}

func TestBatches_CoverAllSharesAndRetryOneMessageAlone(t *testing.T) {
	r := newRig(t, harness.GroupsOptions{}, 2, 3)
	r.sendBatch(200)
	for name, opts := range map[string]client.ConsumerOptions{
		"default": {GroupSettings: []byte(`{"retry":[10]}`)},
		"keys":    {GroupSettings: []byte(`{"retry":[10]}`), Concurrency: 3, ParallelKeys: true},
		"pull":    {GroupSettings: []byte(`{"retry":[10]}`), Pull: true},
		"shared":  {GroupSettings: []byte(`{"retry":[10],"shared":true}`), Concurrency: 2, SharedCreditCount: 64},
	} {
		y := r.Tally()
		y.Unordered = true
		k := r.runBatches(name, opts, y)
		r.AwaitCount(y, 1000)
		r.AwaitAcknowledged(name, 1000)
		r.OK(k.Close(r.Ctx))
	}
}

func TestBatches_GoOnWhileAShareIsDownAndAfterItReturns(t *testing.T) {
	r := newRig(t, harness.GroupsOptions{}, 1, 1)
	y := r.Tally()
	y.Unordered = true
	k := r.runBatches("g", client.ConsumerOptions{GroupSettings: []byte(`{"retry":[10]}`)}, y)
	r.sendBatch(50)
	r.AwaitAcknowledged("g", 100)
	r.Groups[1].Kill()
	r.Await("the loss is noticed", func() bool { return slices.Equal(k.Unreachable(), []string{"g1"}) })
	r.Publish(50, 0)
	r.AwaitCount(y, 150)
	r.OK(r.Groups[1].Restart(r.Ctx))
	r.Publish(50, 1)
	r.AwaitCount(y, 200)
	r.AwaitAcknowledged("g", 200)
}
