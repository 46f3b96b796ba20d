package upgrade

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"testing"

	"github.com/mortarmq/mortarmq/client"
)

func TestSendBatchAndRunBatch_WorkWithTheReleasedBroker(t *testing.T) {
	forReleases(t, supported, func(t *testing.T, release *version) {
		c := release.deploy(t, standalone, release).dial()
		sendNumbers(t, c, 3000)
		runNumbers(t, c, 3000, "plain", "", client.ConsumerOptions{})
	})
}

func TestRunBatch_RetriesOnlyTheFailedMessageInEveryKindOfGroup(t *testing.T) {
	t.Parallel()
	current.needPrograms(t)
	c := current.deploy(t, standalone, current).dial()
	sendNumbers(t, c, 300)
	runNumbers(t, c, 300, "plain", "", client.ConsumerOptions{Concurrency: 2})
	runNumbers(t, c, 300, "keys", "", client.ConsumerOptions{Concurrency: 2, ParallelKeys: true})
	runNumbers(t, c, 300, "pull", "", client.ConsumerOptions{Pull: true})
	runNumbers(t, c, 300, "ordered", `{"ordered":true}`, client.ConsumerOptions{})
	runNumbers(t, c, 300, "shared", `{"shared":true}`, client.ConsumerOptions{Concurrency: 2, SharedCreditCount: 32})
}

// sendNumbers publishes the numbers below count with one call. Every other one has a key.
func sendNumbers(t *testing.T, c *client.Client, count int) {
	_, err := c.Declare(bounded(t), "numbers", client.DeclareOptions{Partitions: 2})
	check(t, err)
	p, err := c.NewProducer(bounded(t), "numbers", client.ProducerOptions{})
	check(t, err)
	records := make([]client.Record, count)
	for i := range records {
		records[i].Value = fmt.Append(nil, i)
		if i%2 == 0 {
			records[i].Key = fmt.Append(nil, i%7)
		}
	}
	result, err := p.SendBatch(bounded(t), records)
	check(t, errors.Join(err, p.Close(bounded(t))))
	var last [2]uint64
	for i := range records {
		r, err := result.At(i)
		if last[r.Partition]++; err != nil || r.Sequence != last[r.Partition] {
			t.Fatalf("record %d: %+v, %v", i, r, err)
		}
	}
}

// runNumbers consumes them in a new group and fails one once. That one must come again alone, and no other.
func runNumbers(t *testing.T, c *client.Client, count int, group, settings string, opts client.ConsumerOptions) {
	const failing = 100
	opts.GroupSettings = []byte(settings)
	k, err := c.NewConsumer(bounded(t), "numbers", group, opts)
	check(t, err)
	running, stop := context.WithCancel(bounded(t))
	defer stop()
	var mu sync.Mutex
	seen, total := make([]int, count), 0
	err = k.RunBatch(running, func(_ context.Context, b *client.Batch) error {
		mu.Lock()
		defer mu.Unlock()
		for _, m := range b.Messages {
			n, _ := strconv.Atoi(string(m.Value))
			seen[n]++
			if int(m.Attempt) != seen[n] || (m.Attempt > 1 && (n != failing || len(b.Messages) > 1)) {
				t.Errorf("group %s: attempt %d of %q in a batch of %d", group, m.Attempt, m.Value, len(b.Messages))
			}
			if n == failing && m.Attempt == 1 {
				m.Fail(errors.New("not yet"))
			}
		}
		if total += len(b.Messages); total == count+1 {
			stop()
		}
		return nil
	})
	check(t, errors.Join(err, k.Close(bounded(t))))
	if total != count+1 {
		t.Errorf("group %s: %d deliveries, want %d", group, total, count+1)
	}
}
