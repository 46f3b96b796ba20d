package history

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// A wide plan is set up like a large host with clients that are tuned for throughput.
const (
	wideShards      = 8
	wideWindow      = "16384"
	smallValueBytes = 100
	// pipelineMessages of extraValueBytes fill several requests of a pipelining producer.
	pipelineMessages = 100
	offloadedMetric  = "mortarmq_replica_offloaded_messages_total"
)

// widen makes some plans wide. It has its own dice, so it changes no other draw.
func (p *Plan) widen() {
	d := dice{rand.New(rand.NewPCG(p.Seed, 8))}
	p.wide = p.production && d.chance(25)
	if !p.wide {
		return
	}
	// Retention and compaction need full segments, which the traffic provides only for a few partitions.
	p.shards = wideShards
	if !p.compacted && !p.mayTrim() {
		p.partitions = wideShards
	}
	for _, producer := range p.producers {
		if producer.driver.name == "franz-go" && !producer.oversizes && !producer.usesKafkaTransactions() {
			producer.options["pipeline"] = "true"
		}
	}
	for _, g := range p.groups {
		for _, w := range g.workers {
			if g.kind == plainGroup && w.driver == goClient {
				w.options["window"] = wideWindow
			}
		}
	}
}

// offloads reports whether a leader with any traffic refers the backlog's readers to a follower.
func (p *Plan) offloads() bool { return p.wide && p.backlog && p.nodes > 1 }

// runsWide reports whether all workers use Consumer.Run with a wide window, and leave the ACKs to it.
func (g *groupPlan) runsWide() bool {
	return len(g.workers) > 0 && !slices.ContainsFunc(g.workers, func(w clientPlan) bool {
		return w.options["window"] == "" || w.options["batches"] == "true" || w.options["ack"] == "sync"
	})
}

// pipelining returns the Kafka producers that keep several small requests in flight, and never time one out.
func (r *run) pipelining() []*producer {
	return filter(r.producers, func(p *producer) bool { return p.options["pipeline"] == "true" })
}

func (p *producer) busy() bool {
	_, n := p.waiting()
	return n > 0
}

// fillPipelines gives each idle pipelining producer a small request, and then several larger ones.
func (r *run) fillPipelines(ctx context.Context) {
	for _, p := range filter(r.pipelining(), func(p *producer) bool { return !p.busy() }) {
		p.sendUnplanned(1, extraKey, smallValueBytes)
		_ = ctxtime.Sleep(ctx, burstPause)
		p.sendUnplanned(pipelineMessages, extraKey, extraValueBytes)
	}
}

func (r *run) provokePipelining(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, r.waitFor(pipelined))
	defer cancel()
	for r.plan.requires(pipelined) && !r.happened(pipelined) && ctxtime.Sleep(ctx, settlePause) == nil {
		r.fillPipelines(ctx)
	}
}

// awaitSuccessor sends small messages until a leader with a sick disk is replaced, and the pipelining producers have
// all their outcomes. That counts as e. Only wide plans and those that require e take the time.
func (r *run) awaitSuccessor(ctx context.Context, g *replicaGroup, sick *node, e event) {
	if len(g.Nodes) == 1 || (!r.plan.wide && !r.plan.requires(e)) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, r.waitFor(e))
	defer cancel()
	succeeds := func(n *node) bool { return n != sick && n.Probe(harness.Leads) == nil }
	for !slices.ContainsFunc(g.Nodes, succeeds) && ctxtime.Sleep(ctx, pollPause) == nil {
		if plain := r.plainProducers(); len(plain) > 0 && !plain[0].busy() {
			plain[0].sendUnplanned(1, extraKey, smallValueBytes)
		}
	}
	for slices.ContainsFunc(r.pipelining(), (*producer).busy) && ctx.Err() == nil {
		_ = ctxtime.Sleep(ctx, pollPause)
	}
	r.count(e, when(ctx.Err() == nil, 1))
}

// whileBusy runs start while small messages go to the backlog's partitions, if that makes their leader offload.
func (r *run) whileBusy(ctx context.Context, start func(context.Context) error) error {
	var sending sync.WaitGroup
	defer sending.Wait()
	busy, stop := context.WithCancel(ctx)
	defer stop()
	for _, p := range filter(r.producers, func(p *producer) bool { return r.plan.offloads() && p.backlog != nil }) {
		sending.Go(func() {
			for more := true; more; more = ctxtime.Sleep(busy, settlePause) == nil {
				p.sendUnplanned(1, backlogKey, smallValueBytes)
			}
		})
	}
	return start(ctx)
}
