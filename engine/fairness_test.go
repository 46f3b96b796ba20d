package engine_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

// The rounds of a stepped broker have 64 KiB, so a full queue is a thousand rounds long.
func TestFairness_LightPublishPassesAFullQueue(t *testing.T) {
	for _, size := range []int{1000, 100 << 10} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			at := &enginetest.SimClock{}
			latency := func(*ring.Op, *rand.Rand) time.Duration { return 100 * time.Microsecond }
			w := openStepped(t, t.TempDir(), at, simdisk.New(simdisk.Options{Seed: 1, Now: at.Now, Latency: latency}))
			defer enginetest.MustClose(t, w.e)
			quiet, _, busy := w.topic("quiet", 1), w.topic("other-shard", 1), w.topic("busy", 1)
			s := enginetest.ShardOf(w.e, quiet, 0)
			bulk, light, value := enginetest.NewPeer(t, w.e), enginetest.NewPeer(t, w.e), make([]byte, size)
			var accepted []uint64
			fillQueue := func() {
				for {
					req := bulk.Send(protocol.Pub{TopicID: busy, Value: value})
					if bulk.Client.Answers[req] == nil {
						accepted = append(accepted, req)
						continue
					}
					if _, err := bulk.Result(req); !errors.Is(err, protocol.CodeBackpressure) {
						t.Fatalf("the busy topic got %v", err)
					}
					enginetest.Flush(bulk.Ingress)
					return
				}
			}
			for i := range 50 {
				w.runUntil(time.Duration(i)*7*time.Microsecond, func() bool { return false })
				fillQueue()
				if s.QueuedBytes(busy) < maxQueuedBytes || s.QueuedBytes(quiet) != 0 {
					t.Fatalf("the topics have queued %d and %d bytes", s.QueuedBytes(busy), s.QueuedBytes(quiet))
				}
				before := s.Stats().Rounds
				req := light.Send(protocol.Pub{TopicID: quiet, Value: value[:1000]})
				enginetest.Flush(light.Ingress)
				if !w.runUntil(time.Minute, func() bool { return light.Client.Answers[req] != nil }) {
					t.Fatal("the light publish got no response")
				}
				// One more round was already at the disk.
				res, err := light.Result(req)
				if rounds := s.Stats().Rounds - before; err != nil || rounds > 3 || res.CommitSeq != res.Sequence {
					t.Fatalf("light publish %d took %d rounds: %+v, %v", i, rounds, res, err)
				}
			}
			if bulk.Client.Answers[accepted[25]] == nil {
				t.Error("the light topic has starved the busy one")
			}
			if !w.runUntil(time.Minute, func() bool { return bulk.Client.Answers[accepted[len(accepted)-1]] != nil }) {
				t.Fatal("the backlog does not drain")
			}
			for i, req := range accepted {
				if res, err := bulk.Result(req); err != nil || res.Sequence != uint64(i+1) {
					t.Fatalf("busy publish %d: %+v, %v", i+1, res, err)
				}
			}
		})
	}
}
