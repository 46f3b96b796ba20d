package history

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/tests/faults/history/check"
)

// The changes that add partitions and delete records, by the command line and by Kafka's requests.
var (
	growths = []*change{
		{name: "add partitions", apply: grow((*admin).growByCommand)},
		{name: "CreatePartitions", apply: grow((*admin).growByKafka)},
	}
	purges = []*change{
		{name: "purge a partition", prepare: awaitPurgeBound, apply: purge((*admin).purgeByCommand)},
		{name: "DeleteRecords", prepare: awaitPurgeBound, apply: purge((*admin).purgeByKafka)},
	}
)

// addResizes gives those changes to some steps that have none. It has its own dice, so it changes no other draw.
func (p *Plan) addResizes() {
	if p.spread() || p.backlog {
		return
	}
	d := dice{rand.New(rand.NewPCG(p.Seed, 1))}
	for _, s := range p.steps {
		switch {
		case s.change != nil || s.fault.alone || !d.chance(60):
		// A restore that takes partitions away ends the clients that know them.
		case d.chance(50) && !p.grows() && !p.suffers("restore an older backup"):
			s.change = oneOf(d, growths...)
		case p.compacted: // as in Kafka, DeleteRecords is refused while the policy is only "compact"
			s.change = purges[0]
		default:
			s.change = oneOf(d, purges...)
		}
	}
	for _, c := range p.clients() {
		if c.driver.port == kafkaPort && p.grows() {
			c.options["metadata_ms"] = "1000" // by default they look for new partitions every five minutes
		}
	}
}

func (p *Plan) suffers(fault string) bool {
	return slices.ContainsFunc(p.steps, func(s *step) bool { return s.fault.name == fault })
}

func (p *Plan) grows() bool {
	return slices.ContainsFunc(p.steps, func(s *step) bool { return slices.Contains(growths, s.change) })
}

// ordersKeys reports whether the topic has an ordered group at some time. The broker then refuses to add partitions
// unless the topic happens to be idle.
func (p *Plan) ordersKeys() bool {
	return slices.ContainsFunc(p.groups, func(g *groupPlan) bool {
		return g.kind == orderedGroup || g.byKey || p.makesOrdered(g)
	})
}

// grow and purge repeat their request until it is confirmed, which both allow.
func grow(request func(*admin, context.Context, int) error) func(context.Context, *run, *step) error {
	return func(ctx context.Context, r *run, s *step) error {
		g := check.Growth{Partitions: r.plan.partitions + 1 + s.pick%2, Sent: r.rec.now()}
		refused := false
		err := retry(ctx, "adding partitions", func() error {
			err := request(r.admin, ctx, g.Partitions)
			refused = err != nil && r.plan.ordersKeys() && strings.Contains(err.Error(), "ordered group")
			return when(!refused, err)
		})
		r.rec.log.Printf("growing to %d partitions: %v, refused %t", g.Partitions, err, refused)
		grown := err == nil && !refused // a refusal leaves the outcome of earlier attempts unknown
		r.count(grownInAFault, when(grown && s.fault != noFault, g.Partitions-r.plan.partitions))
		g.Told = when(grown, r.rec.now())
		r.rec.update(func(h *check.History) { h.Growths = append(h.Growths, g) })
		for _, p := range r.plainProducers() {
			if s.pick >= 2 && !p.driver.has(costly) { // a new producer must use the new count from the start
				p.replace()
			}
		}
		return err
	}
}

// purgeBounds returns the positions of the confirmed messages before which a purge removes something.
func (r *run) purgeBounds() (bounds []check.Position) {
	r.rec.update(func(h *check.History) {
		for _, m := range h.Messages {
			restored := slices.ContainsFunc(h.Rollbacks, func(b check.Rollback) bool { return m.Sent < b.To })
			if m.At.Partition >= 0 && m.At.Sequence > 1 && m.Delay == 0 && !restored {
				bounds = append(bounds, m.At)
			}
		}
	})
	return bounds
}

func awaitPurgeBound(ctx context.Context, r *run, _ *step) {
	r.provoke(ctx, purged, func() bool { return len(r.purgeBounds()) > 0 })
}

// purge deletes what precedes one of the latest confirmed messages, so that some of it is still being handled.
func purge(request func(*admin, context.Context, check.Position) error) func(context.Context, *run, *step) error {
	return func(ctx context.Context, r *run, s *step) error {
		bounds := r.purgeBounds()
		if len(bounds) == 0 {
			return nil
		}
		p := check.Purge{Before: bounds[max(len(bounds)-1-3*s.pick, 0)], Sent: r.rec.now()}
		err := retry(ctx, "purging", func() error { return request(r.admin, ctx, p.Before) })
		r.rec.log.Printf("purging before %s: %v", p.Before, err)
		p.Told = when(err == nil, r.rec.now())
		r.rec.update(func(h *check.History) { h.Purges = append(h.Purges, p) })
		return err
	}
}

// readEarliest records the earliest offset of each partition of the final log.
func (a *auditor) readEarliest(ctx context.Context) error {
	if a.plan.spread() {
		return nil
	}
	const earliestTimestamp = -2
	req := kmsg.NewPtrListOffsetsRequest()
	req.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: topic}}
	a.rec.update(func(h *check.History) {
		for partition := range h.Removed {
			p := kmsg.NewListOffsetsRequestTopicPartition()
			p.Partition, p.Timestamp = int32(partition), earliestTimestamp
			req.Topics[0].Partitions = append(req.Topics[0].Partitions, p)
		}
	})
	return retry(ctx, "listing the earliest offsets", func() error {
		resp, err := kafka[*kmsg.ListOffsetsResponse](ctx, a.site, req)
		if err != nil {
			return err
		}
		earliest := map[int]uint64{}
		for _, p := range resp.Topics[0].Partitions {
			if p.ErrorCode != 0 {
				return kerr.ErrorForCode(p.ErrorCode)
			}
			earliest[int(p.Partition)] = uint64(p.Offset)
		}
		a.rec.update(func(h *check.History) { h.Earliest = earliest })
		return nil
	})
}

func (a *admin) command(ctx context.Context, args ...string) error {
	return a.site.viaFollower(ctx, operatorUser, append(args, "--yes", "--timeout="+requestTimeout.String())...)
}

func (a *admin) growByCommand(ctx context.Context, partitions int) error {
	// The topic may be compacted.
	return a.command(ctx, "topics", "update", topic, "--partitions", strconv.Itoa(partitions), "--force")
}

func (a *admin) purgeByCommand(ctx context.Context, at check.Position) error {
	return a.command(ctx, "topics", "purge", topic,
		"--partition", strconv.Itoa(at.Partition), "--before", strconv.FormatUint(at.Sequence, 10))
}

func (a *admin) growByKafka(ctx context.Context, partitions int) error {
	req := kmsg.NewPtrCreatePartitionsRequest()
	req.Topics = []kmsg.CreatePartitionsRequestTopic{{Topic: topic, Count: int32(partitions)}}
	resp, err := kafka[*kmsg.CreatePartitionsResponse](ctx, a.site, req)
	if err != nil || resp.Topics[0].ErrorCode == kerr.InvalidPartitions.Code { // an earlier request has added them
		return err
	}
	if t := resp.Topics[0]; t.ErrorCode != 0 && t.ErrorMessage != nil {
		return fmt.Errorf("%s: %w", *t.ErrorMessage, kerr.ErrorForCode(t.ErrorCode))
	}
	return kerr.ErrorForCode(resp.Topics[0].ErrorCode)
}

func (a *admin) purgeByKafka(ctx context.Context, at check.Position) error {
	req := kmsg.NewPtrDeleteRecordsRequest()
	req.Topics = []kmsg.DeleteRecordsRequestTopic{{Topic: topic, Partitions: []kmsg.DeleteRecordsRequestTopicPartition{
		{Partition: int32(at.Partition), Offset: int64(at.Sequence) - 1},
	}}}
	resp, err := kafka[*kmsg.DeleteRecordsResponse](ctx, a.site, req)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
}
