package engine_test

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

// openTimed starts a stepped broker whose disk takes 1 to 3 ms, and now and then 10 ms.
func openTimed(t *testing.T) *steppedBroker {
	at := &enginetest.SimClock{}
	latency := func(_ *ring.Op, rng *rand.Rand) time.Duration {
		if rng.IntN(50) == 0 {
			return 10 * time.Millisecond
		}
		return time.Duration(1000+rng.IntN(2000)) * time.Microsecond
	}
	w := openStepped(t, t.TempDir(), at, simdisk.New(simdisk.Options{Seed: 1, Now: at.Now, Latency: latency}))
	t.Cleanup(func() { enginetest.MustClose(t, w.e) })
	return w
}

// timeRequest returns how long a client waits for the response to the request that send makes.
func timeRequest(w *steppedBroker, p *enginetest.Peer, send func() uint64) time.Duration {
	w.t.Helper()
	began, req := w.time.Elapsed, send()
	enginetest.Flush(p.Ingress)
	if !w.runUntil(time.Minute, func() bool { return p.Client.Answers[req] != nil }) {
		w.t.Fatal("the request got no response")
	}
	if _, err := p.Client.Answer(w.t, req); err != nil {
		w.t.Fatal(err)
	}
	return w.time.Elapsed - began
}

func wantPercentiles(t *testing.T, reported stat.Distribution, seen []time.Duration) {
	t.Helper()
	if reported.Count() != uint64(len(seen)) {
		t.Fatalf("%d publishes are counted, want %d", reported.Count(), len(seen))
	}
	slices.Sort(seen)
	for _, percentile := range []int{50, 99} {
		got, want := reported.Quantile(float64(percentile)/100), seen[len(seen)*percentile/100-1]
		if (got - want).Abs() > want/4 {
			t.Errorf("the reported p%d is %v, but the client saw %v", percentile, got, want)
		}
	}
}

func TestLatency_AQuietTopicsPercentilesAreWhatItsClientSees(t *testing.T) {
	for name, backlogBytes := range map[string]uint64{"alone": 0, "beside a backlog": 4 << 20} {
		t.Run(name, func(t *testing.T) {
			w := openTimed(t)
			quiet, _, busy := w.topic("quiet", 1), w.topic("other-shard", 1), w.topic("busy", 1)
			bulk, light, value := enginetest.NewPeer(t, w.e), enginetest.NewPeer(t, w.e), make([]byte, 8000)
			var seen []time.Duration
			for range 200 {
				for enginetest.ShardOf(w.e, busy, 0).QueuedBytes(busy) < backlogBytes {
					bulk.Send(protocol.Pub{TopicID: busy, Value: value})
					enginetest.Flush(bulk.Ingress)
				}
				seen = append(seen, timeRequest(w, light, func() uint64 {
					return light.Send(protocol.Pub{TopicID: quiet, Value: value[:100]})
				}))
			}
			w.runUntil(5*time.Second, func() bool { return false }) // the backlog drains
			latency := w.e.Control().Options.Latency
			reported := latency.Topics.Publish.Find(quiet).Load()
			wantPercentiles(t, reported, seen)
			if backlogged := latency.Totals().Backlogged; (backlogged > 0) != (backlogBytes > 0) {
				t.Errorf("%d publishes were backlogged", backlogged)
			}
			median := latency.Topics.Publish.Find(busy).Load().Quantile(0.5)
			if backlogBytes > 0 && median < 10*reported.Quantile(0.5) {
				t.Errorf("the backlog's median is only %v", median)
			}
		})
	}
}

func TestLatency_CountsPublishesWithDeduplication(t *testing.T) {
	w := openTimed(t)
	topic, p := w.topic("jobs", 1), enginetest.NewPeer(t, w.e)
	var seen []time.Duration
	for i := range 100 {
		var b batch.Builder
		id := batch.AppendHeader(batch.AppendHeaderCount(nil, 1), batch.IDHeader, []byte{byte(i)})
		b.Add(&batch.Message{Headers: id})
		m := protocol.PubOnce{
			TopicID:  uint32(topic),
			Messages: []protocol.OnceMessage{{WindowMs: 60_000, Batch: b.Finish(nil, batch.None)}},
		}
		seen = append(seen, timeRequest(w, p, func() uint64 {
			req := p.Client.NextRequest()
			p.Ingress.Request(p.Client, req, protocol.OpPubOnce, enginetest.PayloadOf(m.AppendFrame(nil)))
			return req
		}))
	}
	wantPercentiles(t, w.e.Control().Options.Latency.Topics.Publish.Find(topic).Load(), seen)
	wantPercentiles(t, w.e.Control().Options.Latency.Totals().Publish, seen)
}
