package spreadread

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/tests/harness"
)

const topic = "orders"

var mortard string

func TestMain(m *testing.M) {
	os.Exit(func() int {
		dir, err := os.MkdirTemp("", "mortarmq-spreadread-")
		if err == nil {
			defer os.RemoveAll(dir)
			mortard, err = harness.BuildMortard(dir, raceEnabled)
		}
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		return m.Run()
	}())
}

// rig is some replica groups with one spread topic, and a client that has dialed the first.
type rig struct {
	*testing.T
	ctx    context.Context
	groups harness.Groups
	route  client.Route
	client *client.Client
}

func newRig(t *testing.T, o harness.GroupsOptions, partitions ...int) *rig {
	t.Parallel()
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	t.Cleanup(cancel)
	r := &rig{T: t, ctx: ctx}
	o.Binary, o.Dir, o.Count = mortard, t.TempDir(), max(o.Count, len(partitions))
	o.Config = map[string]any{"journal_file_bytes": 4 << 20}
	var err error
	r.groups, err = harness.StartGroups(ctx, o)
	r.ok(err)
	t.Cleanup(r.groups.Close)
	r.route, err = r.groups.Spread(ctx, topic, partitions...)
	r.ok(err)
	r.client = r.dial(0)
	return r
}

func (r *rig) ok(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r *rig) dial(group int) *client.Client {
	c, err := client.Dial(r.ctx, r.groups[group].Addr(), client.WithLogger(nil), client.WithBackoff(20*time.Millisecond, 200*time.Millisecond))
	r.ok(err)
	r.Cleanup(func() { c.Close() })
	return c
}

func (r *rig) grow(partitions int) {
	var err error
	r.route, err = r.groups.Grow(r.ctx, r.route, partitions)
	r.ok(err)
}

// publish stores n messages in each partition of some shares. Their key is "k", and their value the global partition.
func (r *rig) publish(n int, shares ...int) {
	r.Helper()
	for _, i := range shares {
		share, err := r.client.ShareClient(r.route.Shares[i])
		r.ok(err)
		var local uint16
		p, err := share.NewProducer(r.ctx, topic, client.ProducerOptions{Route: func([]byte, uint16) uint16 { return local }})
		r.ok(err)
		var futures []*client.Future
		for local = 0; local < r.route.Shares[i].Partitions; local++ {
			for range n {
				futures = append(futures, p.SendAsync(r.ctx, client.Record{Key: []byte("k"), Value: fmt.Append(nil, r.route.FirstPartition(i)+int(local))}))
			}
		}
		for _, f := range futures {
			_, err := f.Wait(r.ctx)
			r.ok(err)
		}
		r.ok(p.Close(r.ctx))
	}
}

func (r *rig) await(what string, done func() bool) {
	r.Helper()
	for !done() {
		if r.ctx.Err() != nil {
			r.Fatalf("timed out waiting until %s", what)
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// refusedBy checks that a call fails and names a replica group that is down. A short attempt may time out before it gets that far.
func (r *rig) refusedBy(group string, call func(context.Context) error) {
	r.Helper()
	limit := 100 * time.Millisecond
	r.await("an error names "+group, func() bool {
		limit *= 2
		ctx, cancel := context.WithTimeout(r.ctx, limit)
		defer cancel()
		err := call(ctx)
		if err == nil {
			r.Fatalf("succeeded although %s is down", group)
		}
		var refusal *client.ShareError
		return errors.As(err, &refusal) && refusal.Group == group
	})
}

type position struct {
	partition uint16
	sequence  uint64
}

// tally records messages and checks their partition numbers and, unless unordered, that none is skipped.
type tally struct {
	t         *testing.T
	unordered bool
	mu        sync.Mutex
	seen      map[position]int
	last      map[uint16]uint64
}

func (r *rig) tally() *tally {
	return &tally{t: r.T, seen: map[position]int{}, last: map[uint16]uint64{}}
}

func (y *tally) add(partition uint16, sequence uint64, value []byte) {
	y.mu.Lock()
	defer y.mu.Unlock()
	if string(value) != fmt.Sprint(partition) {
		y.t.Errorf("a message of partition %s came as one of partition %d", value, partition)
	}
	if last := y.last[partition]; !y.unordered && last != 0 && sequence > last+1 {
		y.t.Errorf("partition %d: sequence %d follows %d", partition, sequence, last)
	}
	y.last[partition] = max(y.last[partition], sequence)
	y.seen[position{partition, sequence}]++
}

func (y *tally) handle(_ context.Context, m *client.Message) error {
	y.add(m.Partition, m.Sequence, m.Value)
	return nil
}

func (y *tally) count() int {
	y.mu.Lock()
	defer y.mu.Unlock()
	return len(y.seen)
}

func (r *rig) awaitCount(y *tally, n int) {
	r.Helper()
	r.await(fmt.Sprint(n, " messages have arrived"), func() bool { return y.count() >= n })
	if y.count() != n {
		r.Fatalf("%d messages arrived, want %d", y.count(), n)
	}
}

// consume starts a consumer, and waits until it has joined everywhere but in the replica groups that are down.
func (r *rig) consume(group string, opts client.ConsumerOptions, h client.Handler, down ...string) *client.Consumer {
	r.Helper()
	k, err := r.client.NewConsumer(r.ctx, topic, group, opts)
	r.ok(err)
	var running sync.WaitGroup
	if h != nil {
		running.Go(func() { k.Run(r.ctx, h) })
	}
	r.Cleanup(func() {
		k.Close(r.ctx)
		running.Wait()
	})
	r.await("the consumer has joined", func() bool { return fmt.Sprint(k.Unreachable()) == fmt.Sprint(down) })
	return k
}

// awaitAcknowledged waits until a group has finished n messages in all.
func (r *rig) awaitAcknowledged(group string, n uint64) {
	r.Helper()
	r.await("everything is acknowledged", func() bool {
		moves, err := r.client.ResetGroup(r.ctx, topic, group, client.Earliest(), client.ResetOptions{DryRun: true})
		r.ok(err)
		var sum uint64
		for _, m := range moves {
			sum += m.From
		}
		return sum == n
	})
}
