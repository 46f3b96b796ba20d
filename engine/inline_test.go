package engine_test

import (
	"encoding/binary"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/engine/shard"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/ring"
)

// inlineDevice counts the operations that run inline on a caller's thread.
type inlineDevice struct {
	*ring.Ring
	executed *atomic.Int64
	// delay is added to each of them.
	delay *atomic.Int64
}

func (d inlineDevice) Execute(op *ring.Op) {
	d.executed.Add(1)
	time.Sleep(time.Duration(d.delay.Load()))
	d.Ring.Execute(op)
}

func inlineOptions(dir string) (o engine.Options, executed, delay *atomic.Int64) {
	o = enginetest.SmallOptions(dir)
	executed, delay = new(atomic.Int64), new(atomic.Int64)
	o.OpenDevice = func() (engine.Device, error) {
		r, err := ring.New(ring.Options{Entries: engine.RingEntries, Logger: o.Logger})
		if err != nil {
			return nil, err
		}
		return inlineDevice{r, executed, delay}, nil
	}
	return o, executed, delay
}

// repeatUntil generates load: it calls do, which must block on the engine, without pauses until it returns true.
func repeatUntil(t *testing.T, what string, do func() bool) {
	t.Helper()
	for end := time.Now().Add(await.Limit); !do(); {
		if time.Now().After(end) {
			t.Fatalf("%s: not within %v", what, await.Limit)
		}
	}
}

func TestLend_ASinglePublishIsWrittenInline(t *testing.T) {
	o, executed, _ := inlineOptions(t.TempDir())
	e := enginetest.MustOpen(t, o)
	p := enginetest.NewPeer(t, e)
	topic := p.Declare("orders", 1).TopicID
	seq := uint64(0)
	repeatUntil(t, "publishes find the shard asleep", func() bool {
		shard.Hooks(e.Control().Shards[0]).ClearSlowDisk()
		seq++
		p.PublishOne(topic, 1, seq)
		return executed.Load() >= 20
	})
	if counts := e.ShardStats(0).RoundsByFlushReason; counts["inline"] < 20 || counts["leader"] > 0 {
		t.Errorf("rounds by reason: %v", counts)
	}
	enginetest.MustClose(t, e)

	e = enginetest.MustOpen(t, o)
	defer enginetest.MustClose(t, e)
	p = enginetest.NewPeer(t, e)
	req := p.Send(protocol.Pub{TopicID: topic, ProducerID: 1, ProducerSeq: seq, Value: binary.BigEndian.AppendUint64(nil, seq)})
	enginetest.Flush(p.Ingress)
	if res, err := p.Result(req); err != nil || res.Sequence != seq || res.Flags != protocol.ResultFlagDeduplicated {
		t.Errorf("the last one again, after a restart: %+v, %v", res, err)
	}
}

func TestLend_ASlowDiskPausesInlineWrites(t *testing.T) {
	o, executed, delay := inlineOptions(t.TempDir())
	e := enginetest.MustOpen(t, o)
	defer enginetest.MustClose(t, e)
	p := enginetest.NewPeer(t, e)
	topic := p.Declare("orders", 1).TopicID
	delay.Store(int64(2 * worstWrite))
	seq := uint64(0)
	s := e.Control().Shards[0]
	repeatUntil(t, "slow writes stop the lending", func() bool {
		shard.Hooks(e.Control().Shards[0]).ClearSlowDisk()
		seq++
		p.PublishOne(topic, 1, seq)
		return shard.Hooks(s).InlineEverPaused()
	})
	if n := executed.Load(); n > 8 {
		t.Errorf("%d slow writes were made on lent threads", n)
	}
	delay.Store(0)
	n := executed.Load()
	repeatUntil(t, "it goes on when the disk is quick again", func() bool {
		shard.Hooks(e.Control().Shards[0]).ClearSlowDisk()
		seq++
		p.PublishOne(topic, 1, seq)
		return executed.Load() > n
	})
}

// What is sent would wait while the coordinator's or the loop's thread writes.
func TestLend_NoInlineWritesDuringLargeDeliveries(t *testing.T) {
	o, executed, _ := inlineOptions(t.TempDir())
	e := enginetest.MustOpen(t, o)
	defer enginetest.MustClose(t, e)
	p := enginetest.NewPeer(t, e)
	topic := p.Declare("orders", 1).TopicID
	r := enginetest.NewPeer(t, e).Subscribe("g", topic)
	seq, looked := uint64(0), 0
	repeatUntil(t, "publishes beside large deliveries", func() bool {
		req := p.Send(protocol.Pub{TopicID: topic, Value: make([]byte, 128<<10)})
		enginetest.Flush(p.Ingress)
		if _, err := p.Result(req); err != nil {
			t.Fatal(err)
		}
		r.Next()
		if !e.Control().Coordinator.Streaming() { // the turn that sent it may not have ended
			return false
		}
		before := executed.Load()
		seq++
		p.PublishOne(topic, 1, seq)
		if after := executed.Load(); e.Control().Coordinator.Streaming() {
			looked++
			if after != before {
				t.Fatalf("%d writes were made on lent threads", after-before)
			}
		}
		r.Next()
		return looked == 5
	})
}

// Inline turns, the shard, the coordinator and requests of all sizes run concurrently; every request gets a response.
func TestLend_NoRequestIsForgotten(t *testing.T) {
	o, executed, _ := inlineOptions(t.TempDir())
	o.Shards = 2
	e := enginetest.MustOpen(t, o)
	defer enginetest.MustClose(t, e)
	topic := enginetest.NewPeer(t, e).Declare("orders", 4).TopicID
	var wg sync.WaitGroup
	for id := range uint64(6) {
		wg.Go(func() {
			p := enginetest.NewPeer(t, e)
			for i := range uint64(150) {
				switch i % 10 {
				case 3:
					p.Declare("orders", 4)
				case 7: // a pipeline that is too large to run inline
					var last uint64
					for range inlineRequests * 2 {
						last = p.Send(protocol.Pub{TopicID: topic, Partition: uint16(id % 4), Value: make([]byte, 2048)})
					}
					enginetest.Flush(p.Ingress)
					if _, err := p.Result(last); err != nil {
						t.Errorf("a pipeline: %v", err)
					}
				default:
					req := p.Send(protocol.Pub{TopicID: topic, Partition: uint16((id + i) % 4), Value: []byte("value")})
					enginetest.Flush(p.Ingress)
					if _, err := p.Result(req); err != nil {
						t.Errorf("publish: %v", err)
					}
				}
			}
		})
	}
	wg.Wait()
	if executed.Load() == 0 {
		t.Log("no thread was lent: the shards were never asleep")
	}
}

func TestLend_ContendingShardsWriteOnTheirOwnThreads(t *testing.T) {
	for _, interval := range []time.Duration{0, time.Microsecond} {
		o, executed, _ := inlineOptions(t.TempDir())
		o.Shards, o.CommitInterval = 2, interval
		e := enginetest.MustOpen(t, o)
		p, hooks := enginetest.NewPeer(t, e), shard.Hooks(e.Control().Shards[0])
		topic := p.Declare("orders", 1).TopicID
		p.PublishOne(topic, 1, 1)
		seq, before := uint64(1), executed.Load()
		for range 20 {
			seq++
			hooks.SimulateContention()
			p.PublishOne(topic, 1, seq)
		}
		// The turn of the first publish may have ended late, and overwritten the first estimate.
		if n := executed.Load() - before; n > 1 {
			t.Errorf("%d writes ran inline under contention", n)
		}
		repeatUntil(t, "inline writes resume", func() bool {
			seq++
			hooks.ClearSlowDisk()
			p.PublishOne(topic, 1, seq)
			return executed.Load() > before+1
		})
		enginetest.MustClose(t, e)
	}
}

func TestLend_OnlyUnawaitedAcksAreLeftToTheShard(t *testing.T) {
	ackRanges := func(r *enginetest.Reader, m *protocol.Msg) error {
		_, err := r.Client.Answer(r.T, r.Post(ackRangesOf(m)))
		return err
	}
	for _, c := range []struct {
		name, settings string
		interval       time.Duration
		ack            func(*enginetest.Reader, *protocol.Msg) error
		want, never    string
	}{
		{"ACK_RANGES", `{}`, 0, ackRanges, "unawaited", "inline"},
		{"ACK", `{}`, 0, (*enginetest.Reader).Ack, "inline", "unawaited"},
		{"an ordered group", `{"ordered":true}`, 0, ackRanges, "inline", "unawaited"},
		{"a commit interval", `{}`, time.Microsecond, ackRanges, "inline", "unawaited"},
	} {
		t.Run(c.name, func(t *testing.T) {
			const batchCount = 32
			o, _, _ := inlineOptions(t.TempDir())
			o.Shards, o.CommitInterval = 1, c.interval
			e := enginetest.MustOpen(t, o)
			defer enginetest.MustClose(t, e)
			p := enginetest.NewPeer(t, e)
			topic := p.Declare("jobs", 1).TopicID
			if _, err := p.DeclareWithRetry(protocol.Declare{
				Topic: []byte("jobs"), Flags: protocol.DeclareFlagGroup | protocol.DeclareFlagSettings,
				Group: []byte("g"), Settings: []byte(c.settings),
			}); err != nil {
				t.Fatal(err)
			}
			r := enginetest.NewPeer(t, e).Subscribe("g", topic)
			// An ACK that follows a publish may be held, and a slow disk has reasons of its own. So this looks for a
			// series of ACKs without either.
			streak, unacked := 0, 0
			repeatUntil(t, "ACKs in a row are written as "+c.want, func() bool {
				if unacked == 0 {
					var err error
					if unacked, err = p.PublishN(topic, 0, batchCount); err != nil {
						t.Fatal(err)
					}
				}
				m := r.Next()
				unacked--
				shard.Hooks(e.Control().Shards[0]).ClearSlowDisk()
				before := e.ShardStats(0).RoundsByFlushReason
				if err := c.ack(r, &m); err != nil {
					t.Fatal(err)
				}
				after := e.ShardStats(0).RoundsByFlushReason
				if after[c.want] > before[c.want] {
					streak++
				} else if after[c.never] > before[c.never] {
					streak = 0
				}
				return streak == batchCount/4
			})
			if n := e.ShardStats(0).RoundsByFlushReason["unawaited"]; c.never == "unawaited" && n > 0 {
				t.Errorf("%d rounds count as unawaited", n)
			}
		})
	}
}
