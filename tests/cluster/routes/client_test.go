package routes

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
)

func dialClient(ctx context.Context, t *testing.T, g *harness.ReplicaGroup) *client.Client {
	t.Helper()
	c, err := client.Dial(ctx, g.Addr(), client.WithLogger(nil), client.WithBackoff(20*time.Millisecond, 200*time.Millisecond))
	harness.Check(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

// position is where a message is stored.
type position struct {
	partition uint16
	sequence  uint64
}

// load publishes numbered messages until it is finished: keyless ones from one goroutine, and keyed ones from another.
type load struct {
	t      *testing.T
	ctx    context.Context
	stop   context.CancelFunc
	wg     sync.WaitGroup
	p      *client.Producer
	mu     sync.Mutex
	acked  map[position]string
	counts map[uint16]int // of acknowledged keyless messages, by partition
}

func startLoad(ctx context.Context, t *testing.T, c *client.Client) *load {
	p, err := c.NewProducer(ctx, topic, client.ProducerOptions{MaxInFlight: 64, DeliveryTimeout: await.Limit})
	harness.Check(t, err)
	l := &load{t: t, ctx: ctx, p: p, acked: map[position]string{}, counts: map[uint16]int{}}
	var running context.Context
	running, l.stop = context.WithCancel(ctx)
	t.Cleanup(func() {
		l.stop()
		c.Close()
		l.wg.Wait()
	})
	for _, keyed := range []bool{false, true} {
		l.wg.Go(func() {
			for i := 0; running.Err() == nil; i++ {
				var key []byte
				if keyed {
					key = fmt.Append(nil, "key-", i%16)
				}
				value := fmt.Sprintf("%s/%d", key, i)
				if err := p.SendFunc(ctx, client.Record{Key: key, Value: []byte(value)}, l.done(value, keyed)); err != nil {
					t.Error(err)
					return
				}
				if i%8 == 0 {
					time.Sleep(time.Millisecond)
				}
			}
		})
	}
	return l
}

func (l *load) done(value string, keyed bool) func(client.Result, error) {
	return func(r client.Result, err error) {
		if err != nil {
			l.t.Errorf("%s: %v", value, err)
			return
		}
		l.mu.Lock()
		defer l.mu.Unlock()
		l.acked[position{r.Partition, r.Sequence}] = value
		if !keyed {
			l.counts[r.Partition]++
		}
	}
}

// await waits until each of the partitions has acknowledged 200 more keyless messages.
func (l *load) await(partitions ...uint16) {
	l.t.Helper()
	count := func(partition uint16) int {
		l.mu.Lock()
		defer l.mu.Unlock()
		return l.counts[partition]
	}
	for _, partition := range partitions {
		want := count(partition) + 200
		await.Equal(l.t, fmt.Sprintf("partition %d takes keyless messages", partition), want, func() int {
			if l.t.Failed() {
				l.t.FailNow()
			}
			return min(count(partition), want)
		})
	}
}

// finish ends the load and checks that the shares hold exactly what was acknowledged, with each key in its partition and in order.
func (l *load) finish(c *client.Client, route client.Route) {
	l.stop()
	l.wg.Wait()
	harness.Check(l.t, l.p.Close(l.ctx))
	for i, s := range route.Shares {
		share, err := c.ShareClient(s)
		harness.Check(l.t, err)
		r, err := share.NewReader(l.ctx, topic, client.ReaderOptions{StopAtEnd: true})
		harness.Check(l.t, err)
		last := map[string]int{}
		for {
			m, err := r.Next(l.ctx)
			if errors.Is(err, io.EOF) {
				break
			}
			harness.Check(l.t, err)
			at := position{uint16(route.FirstPartition(i)) + m.Partition, m.Sequence}
			if l.acked[at] != string(m.Value) {
				l.t.Fatalf("%v holds %s, but %q was acknowledged there", at, m.Value, l.acked[at])
			}
			delete(l.acked, at)
			if len(m.Key) == 0 {
				continue
			}
			var n int
			fmt.Sscanf(string(m.Value[len(m.Key):]), "/%d", &n)
			if before, seen := last[string(m.Key)]; (seen && n != before+16) || int(at.partition) != route.KeyPartition(m.Key) {
				l.t.Fatalf("%s is at %v, after number %d of its key", m.Value, at, before)
			}
			last[string(m.Key)] = n
		}
		r.Close()
	}
	if len(l.acked) > 0 {
		l.t.Fatalf("%d acknowledged messages are missing", len(l.acked))
	}
}

func TestProducer_SurvivesItsOwnGroupAndUsesANewOne(t *testing.T) {
	t.Parallel()
	ctx, groups := startGroups(t, 3, 1)
	route, err := groups.Spread(ctx, topic, 2, 1)
	harness.Check(t, err)
	c := dialClient(ctx, t, groups[0])
	l := startLoad(ctx, t, c)
	l.await(0, 1, 2)

	groups[0].Kill()
	l.await(2)
	route = route.Clone()
	route.Epoch, route.Shares = route.Epoch+1, append(route.Shares, groups[2].Share(1))
	harness.Check(t, groups[1:].SetRoute(ctx, route, nil))
	l.await(2, 3)

	harness.Check(t, groups[0].Restart(ctx))
	l.await(0, 1)
	l.finish(c, route)
}

func TestAdministration_CoversEveryShare(t *testing.T) {
	t.Parallel()
	ctx, groups := startGroups(t, 3, 1)
	route, err := groups.Spread(ctx, topic, 2, 1)
	harness.Check(t, err)
	c := dialClient(ctx, t, groups[2]) // it has no share

	if got, err := c.Declare(ctx, topic, client.DeclareOptions{Partitions: 3}); err != nil || got != (client.Topic{Name: topic, Partitions: 3}) {
		t.Errorf("Declare: %+v, %v", got, err)
	}
	_, err = c.Declare(ctx, topic, client.DeclareOptions{Partitions: 2})
	wantCode(t, "another partition count", err, protocol.CodeTopicExistsMismatch)
	settings := []byte(`{"retention_ms":86400000}`)
	_, err = c.Declare(ctx, topic, client.DeclareOptions{Settings: settings})
	wantCode(t, "other settings", err, protocol.CodeTopicExistsMismatch)
	if err := c.DeleteTopic(ctx, topic); !errors.Is(err, protocol.CodeSpreadTopic) || !strings.Contains(err.Error(), "mortarctl") {
		t.Errorf("DeleteTopic: %v", err)
	}
	harness.Check(t, c.UpdateTopic(ctx, topic, settings))
	_, err = c.DeclareGroup(ctx, topic, "billing", client.GroupOptions{})
	harness.Check(t, err)
	harness.Check(t, c.PauseGroup(ctx, topic, "billing"))
	harness.Check(t, c.EachShare(ctx, route, func(ctx context.Context, _ int, share *client.Client) error {
		_, err := share.Declare(ctx, topic, client.DeclareOptions{Settings: settings})
		created, groupErr := share.DeclareGroup(ctx, topic, "billing", client.GroupOptions{Settings: []byte(`{"paused":true}`)})
		if created {
			t.Error("a share lacked the group")
		}
		return errors.Join(err, groupErr)
	}))

	p, err := c.NewProducer(ctx, topic, client.ProducerOptions{Route: func(key []byte, _ uint16) uint16 { return uint16(key[0]) }})
	harness.Check(t, err)
	for _, partition := range []byte{0, 1, 1, 2, 2, 2} {
		_, err := p.Send(ctx, client.Record{Key: []byte{partition}})
		harness.Check(t, err)
	}
	for want, opts := range map[string]client.ResetOptions{
		"[{0 0 1} {1 0 2} {2 0 3}]": {DryRun: true},
		"[{2 0 3}]":                 {DryRun: true, OnePartition: true, Partition: 2},
	} {
		if moves, err := c.ResetGroup(ctx, topic, "billing", client.Latest(), opts); err != nil || fmt.Sprint(moves) != want {
			t.Errorf("ResetGroup(%+v): %v, %v; want %s", opts, moves, err, want)
		}
	}
	_, err = c.ResetGroup(ctx, topic, "billing", client.Latest(), client.ResetOptions{OnePartition: true, Partition: 3})
	wantCode(t, "a partition beyond the last", err, protocol.CodeUnknownPartition)
	if purged, err := c.PurgeTopic(ctx, topic, client.PurgeOptions{}); err != nil || purged.Messages != 6 {
		t.Errorf("PurgeTopic: %+v, %v", purged, err)
	}
	for _, want := range []bool{true, false} {
		if existed, err := c.DeleteGroup(ctx, topic, "billing"); err != nil || existed != want {
			t.Errorf("DeleteGroup: %t, %v; want %t", existed, err, want)
		}
	}

	// A call for which one group is down names it, and takes effect in the other.
	groups[0].Kill()
	calling, cancel := context.WithCancel(ctx)
	failed := make(chan error, 1)
	go func() {
		_, err := c.DeclareGroup(calling, topic, "audit", client.GroupOptions{})
		failed <- err
	}()
	survivor, err := c.ShareClient(route.Shares[1])
	harness.Check(t, err)
	await.True(t, "the survivor has the group", func() bool {
		return !errors.Is(survivor.ResumeGroup(ctx, topic, "audit"), client.ErrUnknownGroup)
	})
	cancel()
	if share := new(client.ShareError); !errors.As(<-failed, &share) || share.Group != "g0" {
		t.Errorf("the error names replica group %q, want g0", share.Group)
	}
}

func TestProducer_EndsWithItsTopicAndTheNameIsFreeAgain(t *testing.T) {
	t.Parallel()
	ctx, groups := startGroups(t, 2, 1)
	route, err := groups.Spread(ctx, topic, 1, 1)
	harness.Check(t, err)
	c := dialClient(ctx, t, groups[0])
	p, err := c.NewProducer(ctx, topic, client.ProducerOptions{})
	harness.Check(t, err)
	_, err = p.Send(ctx, client.Record{})
	harness.Check(t, err)

	harness.Check(t, groups.Delete(ctx, route))
	if plain, err := c.Declare(ctx, topic, client.DeclareOptions{Partitions: 1}); err != nil || !plain.Created {
		t.Fatalf("Declare: %+v, %v", plain, err)
	}
	_, err = p.Send(ctx, client.Record{})
	wantCode(t, "a publish to the deleted topic", err, protocol.CodeUnknownTopic)
	if _, err := c.Route(ctx, topic); !errors.Is(err, client.ErrNotSpread) {
		t.Errorf("Route: %v", err)
	}
}
