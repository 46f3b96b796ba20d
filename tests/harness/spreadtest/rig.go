// Package spreadtest runs a test against replica groups that share one spread topic.
//
// This package serves MortarMQ's own tests and is not meant for applications.
package spreadtest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// Topic is the name of the spread topic.
const Topic = "orders"

// Rig is some replica groups with one spread topic, and a client that has dialed the first.
type Rig struct {
	*testing.T
	Ctx    context.Context
	Groups harness.Groups
	Route  client.Route
	Client *client.Client
}

// New marks the test as parallel, starts a replica group for each element of partitions, and spreads Topic over them.
func New(t *testing.T, o harness.GroupsOptions, partitions ...int) *Rig {
	t.Parallel()
	options := site.Options{
		Mortard: o.Binary, Groups: max(o.Count, len(partitions)), Config: o.Config, Kafka: o.Kafka,
		Admin: harness.AdminAccess{Token: o.Token},
	}
	if o.Clustered {
		options.Nodes = harness.ClusterSize
	}
	groups := site.Start(t, options).Routes()
	ctx, cancel := context.WithTimeout(context.Background(), await.Limit) // cleanup functions use it too
	t.Cleanup(cancel)
	r := &Rig{T: t, Ctx: ctx, Groups: groups}
	var err error
	r.Route, err = r.Groups.Spread(ctx, Topic, partitions...)
	r.OK(err)
	r.Client = r.Dial(0)
	return r
}

func (r *Rig) OK(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r *Rig) Dial(group int) *client.Client {
	c, err := client.Dial(r.Ctx, r.Groups[group].Addr(), client.WithLogger(nil),
		client.WithBackoff(20*time.Millisecond, 200*time.Millisecond))
	r.OK(err)
	r.Cleanup(func() { c.Close() })
	return c
}

func (r *Rig) Grow(partitions int) {
	var err error
	r.Route, err = r.Groups.Grow(r.Ctx, r.Route, partitions)
	r.OK(err)
}

// Publish stores n messages in each partition of some shares. Their key is "k", and their value the global partition.
func (r *Rig) Publish(n int, shares ...int) {
	r.Helper()
	for _, i := range shares {
		share, err := r.Client.ShareClient(r.Route.Shares[i])
		r.OK(err)
		var local uint16
		route := func([]byte, uint16) uint16 { return local }
		p, err := share.NewProducer(r.Ctx, Topic, client.ProducerOptions{Route: route})
		r.OK(err)
		var futures []*client.Future
		for local = 0; local < r.Route.Shares[i].Partitions; local++ {
			for range n {
				value := fmt.Append(nil, r.Route.FirstPartition(i)+int(local))
				futures = append(futures, p.SendAsync(r.Ctx, client.Record{Key: []byte("k"), Value: value}))
			}
		}
		for _, f := range futures {
			_, err := f.Wait(r.Ctx)
			r.OK(err)
		}
		r.OK(p.Close(r.Ctx))
	}
}

func (r *Rig) Await(what string, done func() bool) {
	r.Helper()
	await.True(r, what, done)
}

// RefusedBy checks that a call fails and names a replica group that is down. A short attempt may time out
// before it gets that far.
func (r *Rig) RefusedBy(group string, call func(context.Context) error) {
	r.Helper()
	limit := 100 * time.Millisecond
	r.Await("an error names "+group, func() bool {
		limit *= 2
		ctx, cancel := context.WithTimeout(r.Ctx, limit)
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

// Tally records messages and checks their partition numbers and, unless Unordered, that none is skipped.
type Tally struct {
	t         *testing.T
	Unordered bool
	mu        sync.Mutex
	seen      map[position]int
	last      map[uint16]uint64
}

func (r *Rig) Tally() *Tally {
	return &Tally{t: r.T, seen: map[position]int{}, last: map[uint16]uint64{}}
}

func (y *Tally) Add(partition uint16, sequence uint64, value []byte) {
	y.mu.Lock()
	defer y.mu.Unlock()
	if string(value) != fmt.Sprint(partition) {
		y.t.Errorf("a message of partition %s came as one of partition %d", value, partition)
	}
	if last := y.last[partition]; !y.Unordered && last != 0 && sequence > last+1 {
		y.t.Errorf("partition %d: sequence %d follows %d", partition, sequence, last)
	}
	y.last[partition] = max(y.last[partition], sequence)
	y.seen[position{partition, sequence}]++
}

func (y *Tally) Handle(_ context.Context, m *client.Message) error {
	y.Add(m.Partition, m.Sequence, m.Value)
	return nil
}

func (y *Tally) Count() int {
	y.mu.Lock()
	defer y.mu.Unlock()
	return len(y.seen)
}

func (r *Rig) AwaitCount(y *Tally, n int) {
	r.Helper()
	await.Equal(r, "all messages have arrived", n, func() int { return min(y.Count(), n) })
	if y.Count() != n {
		r.Fatalf("%d messages arrived, want %d", y.Count(), n)
	}
}

// Last returns the highest sequence seen in a partition.
func (y *Tally) Last(partition uint16) uint64 {
	y.mu.Lock()
	defer y.mu.Unlock()
	return y.last[partition]
}

// Consume starts a consumer, and waits until it has joined everywhere but in the replica groups that are down.
func (r *Rig) Consume(group string, opts client.ConsumerOptions, h client.Handler, down ...string) *client.Consumer {
	r.Helper()
	k, err := r.Client.NewConsumer(r.Ctx, Topic, group, opts)
	r.OK(err)
	var running sync.WaitGroup
	if h != nil {
		running.Go(func() { _ = k.Run(r.Ctx, h) }) // it ends with the context
	}
	r.Cleanup(func() {
		k.Close(r.Ctx)
		running.Wait()
	})
	await.Equal(r, "the consumer has joined", fmt.Sprint(down), func() string { return fmt.Sprint(k.Unreachable()) })
	return k
}

// AwaitAcknowledged waits until a group has finished n messages in all.
func (r *Rig) AwaitAcknowledged(group string, n uint64) {
	r.Helper()
	await.Equal(r, "everything is acknowledged", n, func() uint64 {
		moves, err := r.Client.ResetGroup(r.Ctx, Topic, group, client.Earliest(), client.ResetOptions{DryRun: true})
		r.OK(err)
		var sum uint64
		for _, m := range moves {
			sum += m.From
		}
		return sum
	})
}

func (r *Rig) Share(i int) *client.Client {
	share, err := r.Client.ShareClient(r.Route.Shares[i])
	r.OK(err)
	return share
}

// GroupIn returns the statistics of a consumer group in one share, or nil.
func (r *Rig) GroupIn(share int, group string) *stat.Group {
	report := r.Stats(share)
	for i := range report.Groups {
		if report.Groups[i].Group == group {
			return &report.Groups[i]
		}
	}
	return nil
}

// Stats returns one share's statistics of the topic.
func (r *Rig) Stats(share int) (report stat.Report) {
	text, err := r.Share(share).ShareStats(r.Ctx, protocol.Stats{Topic: Topic})
	r.OK(err)
	r.OK(json.Unmarshal(text, &report))
	return report
}
