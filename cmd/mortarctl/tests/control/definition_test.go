package control

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/mortarctl/internal/control"
	"github.com/mortarmq/mortarmq/internal/clientkit/spread"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/spreadtest"
)

const topic = spreadtest.Topic

// definedRig is a rig whose topic has one partition in each of two replica groups, and a definition.
type definedRig struct {
	*spreadtest.Rig
	controller *control.Definitions
}

// newDefinedRig returns with the controller stopped.
func newDefinedRig(t *testing.T, settings string) *definedRig {
	options := harness.GroupsOptions{Binary: mortard, Config: map[string]any{"segment_max_bytes": 64 << 10}}
	r := &definedRig{Rig: spreadtest.New(t, options, 1, 1)}
	r.OK(r.Client.UpdateTopic(r.Ctx, topic, []byte(settings)))
	r.controller = control.NewDefinitions(func(ctx context.Context, g control.Group) (control.DefinitionConn, error) {
		return control.Dial(ctx, g, client.WithLogger(nil))
	}, slog.New(slog.DiscardHandler))
	t.Cleanup(r.controller.Stop)
	r.converge()
	r.controller.Stop()
	return r
}

// converge starts the controller and waits until the second share has the first one's definition.
func (r *definedRig) converge() {
	r.Helper()
	registry := &control.Registry{Groups: map[string]control.Group{}, Topics: map[string]control.Topic{
		topic: {Name: topic, Route: &control.Route{TopicRoute: r.Route}},
	}}
	for _, g := range r.Groups {
		registry.Groups[g.Name] = control.Group{Name: g.Name, ClusterID: g.ClusterID, Addrs: g.Addrs}
	}
	r.controller.Follow(registry)
	r.Await("the shares have converged", func() bool {
		first, second := r.topicIn(0).Definition, r.topicIn(1).Definition
		return second.Role == "follower" && second.Version == first.Version
	})
}

func (r *definedRig) topicIn(share int) *stat.Topic {
	return &r.Stats(share).Topics[0]
}

// lagging returns the replica groups that the tools show as lagging.
func (r *definedRig) lagging() (names []string) {
	q := protocol.Stats{Topic: topic, Routes: true}
	home, err := spread.Ask(r.Ctx, r.Client, q)
	r.OK(err)
	topics, _ := spread.Collect(r.Ctx, r.Client, home, q, time.Minute).Merge()
	for _, l := range topics[0].Lagging {
		names = append(names, l.ReplicaGroup)
	}
	return names
}

// fill stores 300 messages in several segments of each share, and restarts the second so that it checks its retention.
func (r *definedRig) fill() {
	for i := range r.Groups {
		p, err := r.Share(i).NewProducer(r.Ctx, topic, client.ProducerOptions{})
		r.OK(err)
		for n := range 300 {
			sent := p.SendAsync(r.Ctx, client.Record{Key: []byte("k"), Value: make([]byte, 1024)})
			if n%30 == 29 { // a batch is not split between segments
				_, err = sent.Wait(r.Ctx)
				r.OK(err)
			}
		}
		r.OK(p.Close(r.Ctx))
	}
	r.Groups[1].Kill()
	r.OK(r.Groups[1].Restart(r.Ctx))
}

// awaitHeldTrim waits until the second share has found something to remove and waits for a confirmation.
func (r *definedRig) awaitHeldTrim() {
	r.Await("retention waits", func() bool {
		text, err := r.Share(1).ShareDefinition(r.Ctx, protocol.Definition{Scope: protocol.DefinitionWhole, Topic: topic})
		r.OK(err)
		return !strings.Contains(string(text), `"trim":0`)
	})
}

func (r *definedRig) drain(group string, want int) {
	type position struct {
		partition uint16
		sequence  uint64
	}
	var mu sync.Mutex
	seen := map[position]bool{}
	r.Consume(group, client.ConsumerOptions{}, func(_ context.Context, m *client.Message) error {
		mu.Lock()
		defer mu.Unlock()
		seen[position{m.Partition, m.Sequence}] = true
		return nil
	})
	r.AwaitAcknowledged(group, uint64(want))
	mu.Lock()
	defer mu.Unlock()
	if len(seen) != want {
		r.Fatalf("group %s got %d of %d messages", group, len(seen), want)
	}
}

func TestDefinition_RetentionWaitsForAGroupThatWasCreatedDuringAnOutage(t *testing.T) {
	r := newDefinedRig(t, `{"retention_bytes":1}`)
	r.Groups[1].Kill()
	r.OK(r.Consume("job", client.ConsumerOptions{}, nil, "g1").Close(r.Ctx))
	r.OK(r.Groups[1].Restart(r.Ctx))
	r.fill()
	r.awaitHeldTrim()
	if got := r.lagging(); !slices.Equal(got, []string{"g1"}) {
		t.Errorf("lagging: %v", got)
	}
	r.converge()
	r.drain("job", 600)

	r.OK(r.Client.UpdateTopic(r.Ctx, topic, []byte(`{"retention_bytes":2}`))) // starts a retention check
	r.Await("the follower has trimmed", func() bool { return r.topicIn(1).PartitionStats[0].FirstSeq > 1 })
}

func TestDefinition_RetentionThatWasRaisedDuringAnOutageApplies(t *testing.T) {
	r := newDefinedRig(t, `{"retention_bytes":1}`)
	r.Groups[1].Kill()
	r.RefusedBy("g1", func(ctx context.Context) error {
		return r.Client.UpdateTopic(ctx, topic, []byte(`{"retention_bytes":1000000000}`))
	})
	r.OK(r.Groups[1].Restart(r.Ctx))
	r.fill()
	r.awaitHeldTrim()
	r.converge()
	if got := r.topicIn(1).RetentionBytes; got != 1e9 || len(r.lagging()) > 0 {
		t.Errorf("the follower keeps %d bytes; lagging: %v", got, r.lagging())
	}
	r.drain("late", 600)
}

func TestDefinition_AConsumerDoesNotInventSettings(t *testing.T) {
	joinAfterHalfACreation(newDefinedRig(t, `{}`).Rig)
}

func TestIndependentShares_AConsumerDoesNotInventSettings(t *testing.T) {
	joinAfterHalfACreation(spreadtest.New(t, harness.GroupsOptions{Binary: mortard}, 1, 1))
}

func joinAfterHalfACreation(r *spreadtest.Rig) {
	r.Groups[1].Kill()
	r.RefusedBy("g1", func(ctx context.Context) error {
		_, err := r.Client.DeclareGroup(ctx, topic, "g",
			client.GroupOptions{Settings: []byte(`{"ordered":true,"retry":[200]}`)})
		return err
	})
	finished := make(chan uint64, 3)
	r.Consume("g", client.ConsumerOptions{}, func(_ context.Context, m *client.Message) error {
		if m.Sequence == 1 && m.Attempt == 1 {
			return errors.New("it fails once")
		}
		finished <- m.Sequence
		return nil
	}, "g1")
	r.OK(r.Groups[1].Restart(r.Ctx))
	r.Publish(3, 1)
	r.Await("three messages are finished", func() bool { return len(finished) >= 3 })
	if order := fmt.Sprint(<-finished, <-finished, <-finished); order != "1 2 3" {
		r.Errorf("finished in the order %s", order)
	}
}

func TestDefinition_ClientsNeedNoController(t *testing.T) {
	r := newDefinedRig(t, `{}`)
	r.Publish(3, 0, 1)
	declared, joined, early := r.Tally(), r.Tally(), r.Tally()
	created, err := r.Client.DeclareGroup(r.Ctx, topic, "declared", client.GroupOptions{Start: protocol.StartLatest})
	r.OK(err)
	if !created {
		t.Error("the group was not reported as created")
	}
	r.Consume("joined", client.ConsumerOptions{Start: protocol.StartLatest}, joined.Handle)
	r.Consume("early", client.ConsumerOptions{}, early.Handle)
	r.Publish(1, 0, 1)
	r.Consume("declared", client.ConsumerOptions{}, declared.Handle)
	r.AwaitCount(declared, 2)
	r.AwaitCount(joined, 2)
	r.AwaitCount(early, 8)

	r.OK(r.Client.PauseGroup(r.Ctx, topic, "early"))
	r.OK(r.Client.UpdateTopic(r.Ctx, topic, []byte(`{"index":true}`)))
	existed, err := r.Client.DeleteGroup(r.Ctx, topic, "joined")
	r.OK(err)
	if !existed || r.GroupIn(1, "joined") != nil || !r.GroupIn(1, "early").Settings.Paused || len(r.lagging()) > 0 {
		t.Errorf("existed %t, lagging %v", existed, r.lagging())
	}
}

func TestDefinition_ExistingGroupsGoOnWithoutTheAuthority(t *testing.T) {
	r := newDefinedRig(t, `{}`)
	_, err := r.Client.DeclareGroup(r.Ctx, topic, "g", client.GroupOptions{})
	r.OK(err)
	r.Groups[0].Kill()
	r.Publish(3, 1)
	y := r.Tally()
	r.Consume("g", client.ConsumerOptions{Start: protocol.StartLatest}, y.Handle, "g0")
	r.AwaitCount(y, 3)
	r.RefusedBy("g0", func(ctx context.Context) error { return r.Client.PauseGroup(ctx, topic, "g") })
	if r.GroupIn(1, "g").Settings.Paused {
		t.Error("a follower took a change without the authority")
	}
}
