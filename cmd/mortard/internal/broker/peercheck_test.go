package broker

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/net/peer"
)

func TestPeerCheck_ReportsOnlyProblemsThatPersist(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		type state struct {
			problem string
			err     error
			down    bool
		}
		var current atomic.Pointer[state]
		var logged atomic.Int32
		c := &peerCheck{
			interval: peerCheckRetry, grace: rulesGrace,
			applies: func(peer.Neighbor) bool { return !current.Load().down },
			test: func(context.Context, replica.NodeID) (string, error) {
				return current.Load().problem, current.Load().err
			},
			log: func(string, error) { logged.Add(1) },
		}
		c.start(t.Context(), func() []peer.Neighbor { return []peer.Neighbor{{ID: 1}} })
		bad, reported := state{problem: "bad"}, []string{"bad"}
		for _, step := range []struct {
			name  string
			state state
			lasts time.Duration
			want  []string
		}{
			{"a short problem", bad, rulesGrace, nil},
			{"its end", state{}, peerCheckRetry, nil},
			{"another short problem", bad, rulesGrace, nil},
			{"the end of the grace period", bad, peerCheckRetry, reported},
			{"no result", state{err: context.DeadlineExceeded}, time.Minute, reported},
			{"a stopped node", state{down: true}, peerCheckRetry, nil},
			{"a long problem", bad, time.Minute, reported},
			{"its repair", state{}, peerCheckRetry, nil},
		} {
			current.Store(&step.state)
			time.Sleep(step.lasts)
			synctest.Wait()
			if got := c.problems(); !slices.Equal(got, step.want) {
				t.Errorf("after %s: %q, want %q", step.name, got, step.want)
			}
		}
		if n := logged.Load(); n != 2 {
			t.Errorf("logged %d times, want 2", n)
		}
	})
}
