package history

import (
	"context"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/tests/faults/history/check"
)

// Some events depend on timing. A run whose test requires one waits for it, and sends extra messages if the planned
// ones have not caused it.
const (
	maxExtraMessages = 3000
	extraKey         = "extra"
	extraValueBytes  = 1000
)

// require tells the plan which events its run must have.
func (p *Plan) require(events []event) {
	p.required = events
	for i, s := range p.steps {
		victim := p.producers[s.pick%len(p.producers)]
		if p.requires(kafkaInDoubt) && s.fault == producerKill && victim.usesKafkaTransactions() {
			// The last transaction before the kill must not end, however late the kill comes.
			victim.options["leave_open"] = victim.waves[2*i+1][0][0].Transaction
		}
	}
}

func (p *Plan) requires(e event) bool { return slices.Contains(p.required, e) }

// waitFor returns how long the run waits for an event.
func (r *run) waitFor(e event) time.Duration {
	return max(maxWait, when(r.plan.requires(e), 2*r.patience))
}

func (r *run) plainProducers() []*producer {
	return filter(r.producers, func(p *producer) bool {
		return !p.driver.has(transactions) && !p.usesKafkaTransactions()
	})
}

// provoke sends extra messages to one partition until an event has happened, if the plan requires it.
func (r *run) provoke(ctx context.Context, e event, happened func() bool) {
	plain := r.plainProducers()
	if !r.plan.requires(e) || len(plain) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, r.waitFor(e))
	defer cancel()
	for !happened() && ctxtime.Sleep(ctx, settlePause) == nil {
		plain[0].sendExtra(ctx)
	}
}

// sendExtra sends a few messages that the plan does not have, unless earlier ones still lack an outcome.
func (p *producer) sendExtra(ctx context.Context) {
	if p.busy() {
		return
	}
	for range burstsPerWave {
		p.sendUnplanned(1, extraKey, extraValueBytes)
		_ = ctxtime.Sleep(ctx, burstPause)
	}
}

func (p *producer) sendUnplanned(count int, key string, bytes int) {
	for range min(count, maxExtraMessages-p.extra) {
		p.extra++
		content := check.Content{Key: key, Value: messageID(p.name, p.count+p.extra) + ":"}
		p.send(burst{{check.Message{Content: content}, noise()[p.extra:][:bytes]}})
	}
}
