package load

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// shareFetchWait is short, because the last acknowledgements wait for the fetch that is in flight.
const shareFetchWait = 50 * time.Millisecond

// NewShare is NewFranz with share groups instead of consumer groups. A worker fetches as many records as it has
// handlers.
func NewShare(o FranzOptions) Library { return Library{shareGroup{franz(o)}} }

type shareGroup struct{ franz }

// onShareFetch is a hook of franz-go. A share consumer has no other sign that it has its partitions.
type onShareFetch func()

func (f onShareFetch) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	if key == kmsg.ShareFetch.Int16() {
		f()
	}
}

func (g shareGroup) consume(ctx context.Context, job Job, s sink) error {
	if err := g.startAtEarliest(ctx, job.Group); err != nil {
		return fmt.Errorf("configure share group %s: %w", job.Group, err)
	}
	opts := []kgo.Opt{kgo.ShareGroup(job.Group), kgo.ConsumeTopics(job.Topic.Name),
		kgo.FetchMaxWait(shareFetchWait), kgo.WithHooks(onShareFetch(s.assigned))}
	if job.Workers > 0 {
		opts = append(opts, kgo.ShareMaxRecords(int32(job.handlers())), kgo.ShareMaxRecordsStrict())
	}
	c, err := g.dial(opts...)
	if err != nil {
		return err
	}
	defer c.Close()
	for ctx.Err() == nil {
		fetches := c.PollFetches(ctx) // which accepts the records of the previous one
		if err := fetches.Err(); err != nil && !errors.Is(err, ctx.Err()) {
			return err
		}
		fetches.EachRecord(func(r *kgo.Record) {
			if job.fails(int(r.DeliveryCount())) {
				r.Ack(kgo.AckRelease)
			} else {
				s.value(r.Value)
			}
		})
	}
	closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), patience)
	defer cancel()
	c.MarkAcks(kgo.AckAccept)
	return c.FlushAcks(closing)
}

// startAtEarliest lets a new group read the messages from before it was created.
func (g shareGroup) startAtEarliest(ctx context.Context, group string) error {
	c, err := g.dial()
	if err != nil {
		return err
	}
	defer c.Close()
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group,
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{
			{Name: "share.auto.offset.reset", Value: new("earliest")},
		},
	}}
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(resp.Resources[0].ErrorCode)
}
