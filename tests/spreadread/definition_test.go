package spreadread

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
	"github.com/mortarmq/mortarmq/internal/control"
	"github.com/mortarmq/mortarmq/internal/spread"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// definedRig is a rig whose topic has one partition in each of two replica groups, and a definition.
type definedRig struct {
	*rig
	controller *control.Definitions
}

// newDefinedRig returns with the controller stopped.
func newDefinedRig(t *testing.T, settings string) *definedRig {
	t.Parallel()
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	t.Cleanup(cancel)
	r := &definedRig{rig: &rig{T: t, ctx: ctx}}
	var err error
	r.groups, err = harness.StartGroups(ctx, harness.GroupsOptions{Binary: mortard, Dir: t.TempDir(), Count: 2,
		Config: map[string]any{"journal_file_bytes": 4 << 20, "segment_max_bytes": 64 << 10}})
	r.ok(err)
	t.Cleanup(r.groups.Close)
	r.route, err = r.groups.Spread(ctx, topic, 1, 1)
	r.ok(err)
	r.client = r.dial(0)
	r.ok(r.client.UpdateTopic(ctx, topic, []byte(settings)))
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
		topic: {Name: topic, Route: &control.Route{TopicRoute: r.route}},
	}}
	for _, g := range r.groups {
		registry.Groups[g.Name] = control.Group{Name: g.Name, ClusterID: g.ClusterID, Addrs: g.Addrs}
	}
	r.controller.Follow(registry)
	r.await("the shares have converged", func() bool {
		first, second := r.topicIn(0).Definition, r.topicIn(1).Definition
		return second.Role == "follower" && second.Version == first.Version
	})
}

func (r *rig) topicIn(share int) *stat.Topic {
	report, err := spread.Ask(r.ctx, r.share(share), protocol.Stats{Topic: topic})
	r.ok(err)
	return &report.Topics[0]
}

// lagging returns the replica groups that the tools show as lagging.
func (r *rig) lagging() (names []string) {
	q := protocol.Stats{Topic: topic, Routes: true}
	home, err := spread.Ask(r.ctx, r.client, q)
	r.ok(err)
	topics, _ := spread.Collect(r.ctx, r.client, home, q, time.Minute).Merge()
	for _, l := range topics[0].Lagging {
		names = append(names, l.ReplicaGroup)
	}
	return names
}

// fill stores 300 messages in several segments of each share, and restarts the second so that it checks its retention.
func (r *definedRig) fill() {
	for i := range r.groups {
		p, err := r.share(i).NewProducer(r.ctx, topic, client.ProducerOptions{})
		r.ok(err)
		for n := range 300 {
			sent := p.SendAsync(r.ctx, client.Record{Key: []byte("k"), Value: make([]byte, 1024)})
			if n%30 == 29 { // a batch is not split between segments
				_, err = sent.Wait(r.ctx)
				r.ok(err)
			}
		}
		r.ok(p.Close(r.ctx))
	}
	r.groups[1].Kill()
	r.ok(r.groups[1].Restart(r.ctx))
}

// awaitHeldTrim waits until the second share has found something to remove and waits for a confirmation.
func (r *definedRig) awaitHeldTrim() {
	r.await("retention waits", func() bool {
		text, err := r.share(1).ShareDefinition(r.ctx, protocol.Definition{Scope: protocol.DefinitionWhole, Topic: topic})
		r.ok(err)
		return !strings.Contains(string(text), `"trim":0`)
	})
}

func (r *rig) drain(group string, want int) {
	var mu sync.Mutex
	seen := map[position]bool{}
	r.consume(group, client.ConsumerOptions{}, func(_ context.Context, m *client.Message) error {
		mu.Lock()
		defer mu.Unlock()
		seen[position{m.Partition, m.Sequence}] = true
		return nil
	})
	r.awaitAcknowledged(group, uint64(want))
	mu.Lock()
	defer mu.Unlock()
	if len(seen) != want {
		r.Fatalf("group %s got %d of %d messages", group, len(seen), want)
	}
}

func TestDefinition_RetentionWaitsForAGroupThatWasCreatedDuringAnOutage(t *testing.T) {
	r := newDefinedRig(t, `{"retention_bytes":1}`)
	r.groups[1].Kill()
	r.ok(r.consume("job", client.ConsumerOptions{}, nil, "g1").Close(r.ctx))
	r.ok(r.groups[1].Restart(r.ctx))
	r.fill()
	r.awaitHeldTrim()
	if got := r.lagging(); !slices.Equal(got, []string{"g1"}) {
		t.Errorf("lagging: %v", got)
	}
	r.converge()
	r.drain("job", 600)

	r.ok(r.client.UpdateTopic(r.ctx, topic, []byte(`{"retention_bytes":2}`))) // starts a retention check
	r.await("the follower has trimmed", func() bool { return r.topicIn(1).PartitionStats[0].FirstSeq > 1 })
}

func TestDefinition_RetentionThatWasRaisedDuringAnOutageApplies(t *testing.T) {
	r := newDefinedRig(t, `{"retention_bytes":1}`)
	r.groups[1].Kill()
	r.refusedBy("g1", func(ctx context.Context) error {
		return r.client.UpdateTopic(ctx, topic, []byte(`{"retention_bytes":1000000000}`))
	})
	r.ok(r.groups[1].Restart(r.ctx))
	r.fill()
	r.awaitHeldTrim()
	r.converge()
	if got := r.topicIn(1).RetentionBytes; got != 1e9 || len(r.lagging()) > 0 {
		t.Errorf("the follower keeps %d bytes; lagging: %v", got, r.lagging())
	}
	r.drain("late", 600)
}

func TestDefinition_AConsumerDoesNotInventSettings(t *testing.T) {
	joinAfterHalfACreation(newDefinedRig(t, `{}`).rig)
}

func TestIndependentShares_AConsumerDoesNotInventSettings(t *testing.T) {
	joinAfterHalfACreation(newRig(t, harness.GroupsOptions{}, 1, 1))
}

func joinAfterHalfACreation(r *rig) {
	r.groups[1].Kill()
	r.refusedBy("g1", func(ctx context.Context) error {
		_, err := r.client.DeclareGroup(ctx, topic, "g",
			client.GroupOptions{Settings: []byte(`{"ordered":true,"retry":[200]}`)})
		return err
	})
	finished := make(chan uint64, 3)
	r.consume("g", client.ConsumerOptions{}, func(_ context.Context, m *client.Message) error {
		if m.Sequence == 1 && m.Attempt == 1 {
			return errors.New("it fails once")
		}
		finished <- m.Sequence
		return nil
	}, "g1")
	r.ok(r.groups[1].Restart(r.ctx))
	r.publish(3, 1)
	r.await("three messages are finished", func() bool { return len(finished) >= 3 })
	if order := fmt.Sprint(<-finished, <-finished, <-finished); order != "1 2 3" {
		r.Errorf("finished in the order %s", order)
	}
}

func TestDefinition_ClientsNeedNoController(t *testing.T) {
	r := newDefinedRig(t, `{}`)
	r.publish(3, 0, 1)
	declared, joined, early := r.tally(), r.tally(), r.tally()
	created, err := r.client.DeclareGroup(r.ctx, topic, "declared", client.GroupOptions{Start: protocol.StartLatest})
	if r.ok(err); !created {
		t.Error("the group was not reported as created")
	}
	r.consume("joined", client.ConsumerOptions{Start: protocol.StartLatest}, joined.handle)
	r.consume("early", client.ConsumerOptions{}, early.handle)
	r.publish(1, 0, 1)
	r.consume("declared", client.ConsumerOptions{}, declared.handle)
	r.awaitCount(declared, 2)
	r.awaitCount(joined, 2)
	r.awaitCount(early, 8)

	r.ok(r.client.PauseGroup(r.ctx, topic, "early"))
	r.ok(r.client.UpdateTopic(r.ctx, topic, []byte(`{"index":true}`)))
	existed, err := r.client.DeleteGroup(r.ctx, topic, "joined")
	r.ok(err)
	if !existed || r.groupIn(1, "joined") != nil || !r.groupIn(1, "early").Settings.Paused || len(r.lagging()) > 0 {
		t.Errorf("existed %t, lagging %v", existed, r.lagging())
	}
}

func TestDefinition_ExistingGroupsGoOnWithoutTheAuthority(t *testing.T) {
	r := newDefinedRig(t, `{}`)
	_, err := r.client.DeclareGroup(r.ctx, topic, "g", client.GroupOptions{})
	r.ok(err)
	r.groups[0].Kill()
	r.publish(3, 1)
	y := r.tally()
	r.consume("g", client.ConsumerOptions{Start: protocol.StartLatest}, y.handle, "g0")
	r.awaitCount(y, 3)
	r.refusedBy("g0", func(ctx context.Context) error { return r.client.PauseGroup(ctx, topic, "g") })
	if r.groupIn(1, "g").Settings.Paused {
		t.Error("a follower took a change without the authority")
	}
}
