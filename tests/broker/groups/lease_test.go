package groups

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// A handler outlasts the group's lease while another message waits behind it. One expiry would dead-letter either.
func TestLease_AConsumerFollowsItsGroup(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct{ settings, update string }{
		"plain":      {settings: `{"lease_ms":3000,"max_attempts":1}`},
		"shared":     {settings: `{"lease_ms":2000,"max_attempts":1,"shared":true}`},
		"shortened":  {`{"lease_ms":600000,"max_attempts":1}`, `{"lease_ms":3000}`},
		"lengthened": {`{"lease_ms":3000,"max_attempts":1}`, `{"lease_ms":600000}`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newStage(t, 1, tt.settings)
			update := func() { s.must(s.c.UpdateGroup(site.Context(t), topic, group, []byte(tt.update))) }
			var calls atomic.Int64
			s.consume(s.dial(), client.ConsumerOptions{}, func(context.Context, *client.Message) error {
				if calls.Add(1) == 1 {
					time.Sleep(4 * time.Second)
				}
				return nil
			})
			if name == "shortened" {
				update()
			}
			s.publish(0, 0)
			if name == "lengthened" {
				await.True(s.t, "the first job runs", func() bool { return calls.Load() > 0 })
				update()
			}
			await.True(s.t, "both are finished", func() bool { g := s.state(); return g.Acknowledged+g.Dropped == 2 })
			if g := s.state(); g.Dropped != 0 || calls.Load() != 2 {
				t.Errorf("%d dead letters after %d calls", g.Dropped, calls.Load())
			}
		})
	}
}
