package kafkaimport

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/internal/importwire"
)

// openRow says where a copy ends. Whatever Kafka had from there on is missing.
type openRow struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	End       int64  `json:"end"`
	// LastTime is the timestamp of a message close to the end, or empty if there is none.
	LastTime string `json:"last_time"`
}

// opener admits producers to copies whose source is gone. Its move has no Kafka.
type opener struct {
	*move
	topics []*topic
	rows   []openRow
}

func (o *opener) run(ctx context.Context) error {
	if err := o.retry.do(ctx, func() error { return o.plan(ctx) }); err != nil {
		return err
	}
	if len(o.topics) == 0 {
		o.note("the selected topics already admit producers")
		return nil
	}
	o.note("warning: messages that Kafka had from each partition's end on are missing, and new ones get their offsets")
	o.note("warning: consumer groups resume where they were last copied, so they may repeat messages; one that was " +
		"always ahead of the copy has no position")
	o.note(`warning: share groups were not copied; before their workers start, create each with "mortarmq groups ` +
		`create --shared"`)
	o.note(`warning: the topics' configs were not copied; set retention and compaction with "mortarmq topics update"`)
	o.note("warning: delete the state directories of Streams applications; a transaction may be copied only in part")
	if o.dryRun {
		return nil
	}
	for _, t := range o.topics {
		if err := o.retry.do(ctx, func() error { return o.mortar.admitProducers(ctx, t.name, nil) }); err != nil {
			return err
		}
	}
	return nil
}

// plan finds the selected topics that are being imported, and their ends.
func (o *opener) plan(ctx context.Context) error {
	l, err := o.mortar.layout(ctx)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(l.names(), o.selects) {
		return exit.Refusedf("--topic matches no topic that your grants cover and --exclude leaves")
	}
	selected, err := o.of(o.mortar.name, l)
	if err != nil {
		return err
	}
	statuses, err := o.mortar.statuses(ctx, l.controller, namesOf(selected))
	if err != nil {
		return err
	}
	o.topics, o.rows = nil, []openRow{}
	for _, t := range selected {
		if err := cmp.Or(t.err, statuses[t.name].err); err != nil {
			return err
		}
		if statuses[t.name].State != importwire.Copying {
			continue
		}
		// This checks the grants for all topics before any is opened.
		if err := o.mortar.alterConfigs(ctx, l.controller, topicResource(t.name), nil, validateOnly); err != nil {
			return err
		}
		o.topics = append(o.topics, t)
	}
	return o.describeEnds(ctx, partitionsOf(o.topics...))
}

func (o *opener) describeEnds(ctx context.Context, parts []partition) error {
	extents, err := o.mortar.extents(ctx, parts)
	if err != nil {
		return err
	}
	for _, p := range parts {
		row := openRow{Topic: p.topic, Partition: p.index, End: extents[p].end}
		last, err := o.lateMessage(ctx, p, extents[p].start, row.End)
		if err != nil {
			return err
		}
		if last != nil && last.timeMs >= 0 {
			row.LastTime = time.UnixMilli(last.timeMs).UTC().Format(time.RFC3339)
		}
		o.rows = append(o.rows, row)
	}
	return nil
}
