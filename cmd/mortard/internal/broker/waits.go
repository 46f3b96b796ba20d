package broker

import (
	"context"
	"time"

	"github.com/mortarmq/mortarmq/cmd/mortard/internal/waitwatch"
	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/handshake"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/internal/waits"
	"github.com/mortarmq/mortarmq/internal/waits/diagnosis"
)

// waitSource gathers the waits and refusals from the parts of the broker. It implements waitwatch.Source and
// httpapi.WaitSource.
type waitSource struct {
	*waitwatch.Watcher
	source *source
	access *access.Controller
}

func newWaitSource(s *source, users *access.Controller) *waitSource {
	w := &waitSource{source: s, access: users}
	w.Watcher = waitwatch.New(w, func() time.Duration { return time.Since(s.began) })
	w.SendWaits = &s.diagnostics.sendWaits
	return w
}

// leadingEngine returns nil on a follower, and until the data directory is open.
func (w *waitSource) leadingEngine() *engine.Engine {
	if b := w.source.currentBackend(); b != nil {
		return b.View().Engine
	}
	return nil
}

func (w *waitSource) SampleWaits(ctx context.Context) (waits.Sample, error) {
	if e := w.leadingEngine(); e != nil {
		return e.SampleWaits(ctx)
	}
	return waits.Sample{}, nil
}

func (w *waitSource) LedKafkaGroups(ctx context.Context) ([]stat.KafkaGroup, error) {
	if e := w.leadingEngine(); e != nil {
		return w.source.kafkaGroups(ctx, e, coord.Query{Groups: true})
	}
	return nil, nil
}

func (w *waitSource) ProbeEventLoops() {
	if srv := w.source.client.Load(); srv != nil {
		srv.ProbeLoops()
	}
}

func (w *waitSource) Counters(since time.Duration) diagnosis.WaitCounters {
	c := w.Results(since)
	add := func(kind waits.Kind, name string, count uint64, active bool) {
		subject := waits.Subject{Kind: kind, Name: name}
		c.Counts = append(c.Counts, waits.WaitCount{Subject: subject, Count: count, Active: active})
	}
	addRefusals := func(listener string, refusals []waits.WaitCount) {
		for _, r := range refusals {
			add(r.Kind, listener, r.Count, false)
		}
	}
	if srv := w.source.client.Load(); srv != nil {
		addRefusals("client", srv.Refusals())
		add(waits.ConnectionLimit, "client", srv.Stats().Rejected, false)
		c.EventLoops = srv.LoopDelays()
	}
	if srv := w.source.kafka.Load(); srv != nil {
		addRefusals("kafka", srv.Refusals())
	}
	for _, l := range w.source.openListeners() {
		add(waits.ConnectionLimit, l.name, l.rejectedConnections(), false)
	}
	for _, u := range w.source.memory.Pool.Usage() {
		add(waits.Memory, u.Name, u.Waits, u.Waiting > 0)
	}
	add(waits.Handshakes, "", 0, handshake.Shared.Stats().Waiting > 0)
	c.Counts = append(c.Counts, w.access.QuotaWaits()...)
	return c
}
