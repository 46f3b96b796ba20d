package groups

import (
	"context"
	"errors"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestImplicit_BusyWorkersFollowIntoAQueueAndRepeatNothing(t *testing.T) {
	t.Parallel()
	const jobs = 600
	s := &stage{broker: startBroker(t, site.Options{Nodes: 3, Config: site.Config{"shards": 2}})}
	s.declare("")
	s.publishTagged(jobs)
	var handled tally
	declaring := make(chan struct{})
	for range 3 {
		s.consume(s.dial(), client.ConsumerOptions{}, func(ctx context.Context, m *client.Message) error {
			if distinct, _ := handled.counts(); distinct >= jobs/3 {
				select {
				case <-declaring:
				case <-ctx.Done():
					return ctx.Err()
				}
			}
			return handled.handle(ctx, m)
		})
	}
	await.True(t, "a third is handled", func() bool { distinct, _ := handled.counts(); return distinct >= jobs/3 })
	close(declaring)
	created, err := s.c.DeclareGroup(site.Context(t), topic, group, client.GroupOptions{Shared: true, Ordered: true})
	if created || err != nil {
		t.Fatalf("declaring the queue: created %t, %v", created, err)
	}
	await.True(t, "all jobs are acknowledged", func() bool { return s.state().Acknowledged == jobs })

	s.site.Transfer((s.site.Leader() + 1) % len(s.site.Nodes))
	s.d = s.site.Node(s.site.Leader())
	_, err = s.p.Send(site.Context(t), client.Record{Value: []byte("last")})
	s.must(err)
	await.True(t, "the last job is handled", func() bool { distinct, _ := handled.counts(); return distinct > jobs })
	if distinct, total := handled.counts(); distinct != total {
		t.Errorf("%d jobs were handled in %d calls", distinct, total)
	}
	settings, err := s.c.GroupSettings(site.Context(t), topic, group)
	if want := `{"ordered":true,"shared":true}`; string(settings) != want {
		t.Errorf("the next leader has the settings %s (%v), want %s", settings, err, want)
	}
}

func TestImplicit_AWorkerThatAskedForTheDefaultsFollowsIntoAQueue(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		settings string
		convert  bool
	}{
		"none named": {settings: `{}`},
		"one named":  {settings: `{"ordered":false}`, convert: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newStage(t, 1, "")
			var handled tally
			k := s.consume(s.dial(), client.ConsumerOptions{GroupSettings: []byte(c.settings)}, handled.handle)
			queue := client.GroupOptions{Shared: true, Ordered: true, Convert: c.convert}
			_, err := s.c.DeclareGroup(site.Context(t), topic, group, queue)
			s.must(err)
			s.publishTagged(5)
			await.True(t, "all jobs are acknowledged", func() bool { return k.Err() != nil || s.state().Acknowledged == 5 })
			s.must(k.Err())
		})
	}
}

func TestImplicit_ASubscriptionDeclaresNothingThatDropsMessages(t *testing.T) {
	t.Parallel()
	s := newStage(t, 1, "")
	join := func(settings string) error {
		opts := client.ConsumerOptions{GroupSettings: []byte(settings)}
		_, err := s.c.NewConsumer(site.Context(t), topic, group, opts)
		return err
	}
	for _, settings := range []string{`{"tags":["a"]}`, `{"max_age_ms":60000}`, `{"idle_expiry_ms":3600000}`} {
		if err := join(settings); !errors.Is(err, client.ErrGroupExistsMismatch) {
			t.Errorf("joining with %s: %v", settings, err)
		}
	}
	s.must(join(`{"shared":true}`))
	if err := join(`{"shared":true,"max_attempts":2}`); !errors.Is(err, client.ErrGroupExistsMismatch) {
		t.Errorf("a second declaration: %v", err)
	}
}
