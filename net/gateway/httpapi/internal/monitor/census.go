package monitor

import (
	"context"
	"hash/maphash"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/stat"
)

// Delivery pauses while the source collects statistics, so a scan asks for about slicePartitions partitions at a
// time, with slicePause in between.
const (
	slicePartitions = 1000
	maxSlices       = 32
	slicePause      = 2 * time.Millisecond
)

// Name is a topic, or one of its groups if Group is not empty.
type Name struct {
	Topic, Group string
	// Kafka tells a Kafka group from a native one of the same name.
	Kafka bool
}

// Topic has the figures of a topic.
type Topic struct {
	// These count from the node's start, as in coord.TopicStats.
	Produced, ProducedBytes, Delivered, DeadLettered uint64
	Messages, DiskBytes                              uint64
	// end is the sum of the last sequences. Unlike Produced, it is the same on every node.
	end uint64
}

// Group has the figures of a consumer group.
type Group struct {
	// Unfinished counts the messages that are in flight or waiting, and Due those of them that are not delayed.
	Unfinished, Due uint64
	// LagMs is the time lag, or 0 if that is unknown.
	LagMs int64
	// Stall is nil if the group moves or has no work, and on a follower.
	Stall *stat.Stall
	// OldestDue and LimitedBy are set only for a work queue, on the leader.
	OldestDue    *stat.OldestDue
	LimitedBy    string
	acknowledged uint64
}

// Census is the result of one scan: the statistics of every topic and group.
type Census struct {
	Taken  time.Time
	Topics map[string]Topic
	Groups map[Name]Group

	latency                          coord.Quantiles
	publish                          stat.Totals
	topicPartitions, groupPartitions int
}

// Has reports whether the topic or group existed.
func (c *Census) Has(name Name) bool {
	_, topic := c.Topics[name.Topic]
	_, group := c.Groups[name]
	return (topic && name.Group == "") || group
}

// lifetime is how long requests share c.
func (c *Census) lifetime() time.Duration {
	return min(time.Duration(1+(c.topicPartitions+c.groupPartitions)/partitionsPerSecond)*time.Second, maxAge)
}

// takeCensus expects about as much as before has, or the most if that is nil.
func takeCensus(ctx context.Context, source Source, before *Census) (*Census, error) {
	if before == nil {
		before = &Census{topicPartitions: maxSlices * slicePartitions, groupPartitions: slicePartitions}
	}
	c := &Census{Topics: make(map[string]Topic, len(before.Topics)), Groups: make(map[Name]Group, len(before.Groups))}
	if err := c.collect(ctx, source, coord.Query{Topics: true}, before.topicPartitions); err != nil {
		return nil, err
	}
	if err := c.collect(ctx, source, coord.Query{Groups: true}, before.groupPartitions); err != nil {
		return nil, err
	}
	c.Taken = time.Now()
	return c, nil
}

var sliceSeed = maphash.MakeSeed()

// collect slices by the hash of a name, so a topic that is created or deleted meanwhile moves no other one.
func (c *Census) collect(ctx context.Context, source Source, q coord.Query, partitions int) error {
	slices := uint64(min(1+partitions/slicePartitions, maxSlices))
	for i := range slices {
		if i > 0 {
			time.Sleep(slicePause)
		}
		q.Filter = &coord.Filter{Keep: func(topic, group string) bool {
			return (maphash.String(sliceSeed, topic)+maphash.String(sliceSeed, group))%slices == i
		}}
		s, err := source(ctx, q)
		if err != nil {
			return err
		}
		c.include(s)
	}
	return nil
}

func (c *Census) include(s *coord.Stats) {
	c.latency = s.E2E
	for i := range s.Topics {
		t := &s.Topics[i]
		figures := Topic{
			Produced: t.Produced, ProducedBytes: t.ProducedBytes, Delivered: t.Delivered, DeadLettered: t.DLQ,
			Messages: t.Messages, DiskBytes: t.DiskBytes,
		}
		for _, p := range t.Parts {
			figures.end += p.LastSeq
		}
		c.Topics[t.Name] = figures
		c.topicPartitions += len(t.Parts)
	}
	for i := range s.Groups {
		g := &s.Groups[i]
		name := Name{g.Topic, g.Name, strings.HasPrefix(g.State, stat.KafkaStatePrefix)}
		c.Groups[name] = Group{
			Unfinished: g.InFlight + g.Waiting, Due: g.Due, LagMs: g.LagMs, Stall: g.Stall, OldestDue: g.OldestDue,
			LimitedBy: g.LimitedBy, acknowledged: g.Acknowledged,
		}
		c.groupPartitions += len(g.Parts)
	}
}
