package history

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/tests/faults/history/check"
)

const (
	floodTopic = "flood"
	floodUser  = "flooder"
	floodDice  = 40
	// Each burst of the plan is preceded by about floodBurstBytes, which fill several rounds.
	floodBurstBytes = 4 << 20
	floodValueBytes = 64 << 10

	floodedMessages event = "messages of a flood"
	sentInAFlood    event = "bursts sent behind a flood"
)

// addFlood has its own dice, so it changes no other draw. It leaves out the plans that have small disks, that may lose
// confirmed messages in a restore, or that count the brokers' bytes.
func (p *Plan) addFlood() {
	possible := !p.spread() && !p.backlog && len(p.diskSteps()) == 0 && !p.suffers("restore an older backup")
	p.floods = possible && dice{rand.New(rand.NewPCG(p.Seed, floodDice))}.chance(30)
}

// flood keeps every shard busy with a second topic whenever the checked producers send, and so whenever a fault begins.
// It is that topic's only producer, so a message's sequence shows whether any was lost, repeated or reordered. It is
// nil for a plan without a flood.
type flood struct {
	run      *run
	client   *client.Client
	producer *client.Producer
	sent     []uint64 // by partition
	inFlight atomic.Int64
}

// startFlood creates the topic and connects to it.
func startFlood(ctx context.Context, r *run) (*flood, error) {
	f, g := &flood{run: r, sent: make([]uint64, max(r.plan.shards, 1))}, r.site.groups[0]
	err := retry(ctx, "creating the flooded topic", func() error {
		_, err := r.site.mortarmq(ctx, g, "topics", "create", floodTopic, "--partitions", fmt.Sprint(len(f.sent)))
		return err
	})
	if err != nil {
		return nil, err
	}
	f.client, err = client.Dial(ctx, g.Addrs(), r.site.security.clientOptions(floodUser)...)
	if err != nil {
		return nil, err
	}
	byKey := func(key []byte, _ uint16) uint16 { return uint16(key[0]) }
	f.producer, err = f.client.NewProducer(ctx, floodTopic, client.ProducerOptions{Route: byKey, BatchWindow: 1024})
	if err != nil {
		f.stop()
		return nil, err
	}
	return f, nil
}

// burst refills the producer's window, with large and small messages in turn.
func (f *flood) burst() {
	if f == nil {
		return
	}
	value := make([]byte, floodValueBytes)
	for i := range floodBurstBytes/floodValueBytes - int(f.inFlight.Load()+1)/2 {
		f.send(i%len(f.sent), value)
		f.send(i%len(f.sent), value[:10])
	}
	f.run.count(sentInAFlood, when(f.inFlight.Load() > 0, 1))
}

func (f *flood) send(partition int, value []byte) {
	r := f.run
	f.sent[partition]++
	want := f.sent[partition]
	done := func(res client.Result, err error) {
		f.inFlight.Add(-1)
		switch {
		case err != nil:
			r.rec.incident(check.GaveUp, fmt.Errorf("message %d of flooded partition %d: %w", want, partition, err))
		case res.Sequence != want:
			r.rec.incident(check.Reordered,
				fmt.Errorf("message %d of flooded partition %d has sequence %d", want, partition, res.Sequence))
		default:
			r.count(floodedMessages, 1)
		}
	}
	f.inFlight.Add(1)
	record := client.Record{Key: []byte{byte(partition)}, Value: value}
	if err := f.producer.SendFunc(r.sessions.ctx, record, done); err != nil {
		done(client.Result{}, err)
	}
}

// complete waits until every message is confirmed.
func (f *flood) complete(ctx context.Context) error {
	if f == nil {
		return nil
	}
	return f.producer.Close(ctx)
}

func (f *flood) stop() {
	_ = f.client.Close() // complete has reported what matters
}
