package preview

import (
	"context"
	"encoding/json"
	"errors"
	"math"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/protocol"
)

// KafkaGroups returns the Kafka groups of a topic, whichever node c was dialed to. It asks the leader, because a
// follower's offsets can be old.
func KafkaGroups(ctx context.Context, c *client.Client, topic string) ([]stat.KafkaGroup, error) {
	found, err := listKafkaGroups(ctx, c, topic)
	if err != nil || !found.Spread {
		return found.KafkaGroups, err
	}
	route, err := c.Route(ctx, topic)
	if errors.Is(err, client.ErrNotSpread) { // a dead-letter topic
		return found.KafkaGroups, nil
	} else if err != nil {
		return nil, err
	}
	// Kafka's clients see a spread topic only if its first share is in the home, which has all their groups.
	home, err := c.ShareClient(route.Shares[0])
	if err != nil {
		return nil, err
	}
	found, err = listKafkaGroups(ctx, home, topic)
	return found.KafkaGroups, err
}

func listKafkaGroups(ctx context.Context, c *client.Client, topic string) (found stat.Listing, err error) {
	text, err := c.ShareStats(ctx, protocol.Stats{List: protocol.ListKafkaGroups, Topic: topic})
	if err == nil {
		err = json.Unmarshal(text, &found)
	}
	return found, err
}

// OffsetMove is the reset of a Kafka group in one partition.
type OffsetMove struct {
	Partition int32 `json:"partition" doc:"Numbered from 0"`
	From      int64 `json:"from" doc:"The committed offset before the reset, or -1 if there was none"`
	To        int64 `json:"to" doc:"The committed offset after it"`
}

// KafkaReset describes the moves of a Kafka group. In a partition without a committed offset, where the group would
// start is up to its consumers, so nothing counts as skipped or replayed.
func KafkaReset(ctx context.Context, c *client.Client, topic, group string, moves []OffsetMove) (*Report, error) {
	g, tally := &Group{Group: group, Topic: topic, Kafka: true}, kafkaTally{topic: topic}
	var withoutOffset, toRead uint64
	for _, m := range moves {
		switch partition := uint16(m.Partition); {
		case m.From < 0:
			withoutOffset++
			tally.add(&toRead, partition, m.To, math.MaxInt64)
		case m.To < m.From:
			tally.add(&g.Replayed, partition, m.To, m.From)
		default:
			tally.add(&g.Skipped, partition, m.From, m.To)
		}
	}
	r := new(Report)
	if err := tally.run(ctx, c, r); err != nil {
		return nil, err
	}
	r.Groups = []Group{*g}
	if withoutOffset < uint64(len(moves)) {
		r.sayReset(g)
	}
	if withoutOffset > 0 {
		r.say("%s gets its first offset in %s, with %s to read.",
			g.title(), count(withoutOffset, "partition"), count(toRead, "message"))
	}
	return r.finish(), nil
}

// KafkaGroupDeletion describes the deletion of a Kafka group's offsets or work queues in some of its topics.
func KafkaGroupDeletion(
	ctx context.Context, c *client.Client, g *stat.KafkaGroup, topics []stat.KafkaTopic,
) (*Report, error) {
	r := &Report{Groups: []Group{}}
	for i := range topics {
		if err := r.addKafkaPosition(ctx, c, g, &topics[i]); err != nil {
			return nil, err
		}
	}
	for i := range r.Groups {
		r.sayGroupDeletion(&r.Groups[i])
	}
	if len(r.Groups) == 0 {
		r.say("Kafka group %q has no position to lose.", g.Group)
	}
	return r.finish(), nil
}

// addKafkaPosition adds the messages of one topic that g has not finished.
func (r *Report) addKafkaPosition(ctx context.Context, c *client.Client, g *stat.KafkaGroup, t *stat.KafkaTopic) error {
	if g.Type == stat.TypeShare {
		e, err := c.PreviewDeleteGroup(ctx, t.Topic, g.Group)
		r.Groups, r.Approximate = append(r.Groups, newReport(t.Topic, &e).Groups...), r.Approximate || e.Approximate
		return err
	}
	tally := kafkaTally{topic: t.Topic}
	tally.addUnread(g, t, func(uint16) uint64 { return math.MaxInt64 })
	err := tally.run(ctx, c, r)
	r.Groups = append(r.Groups, *tally.groups[0])
	return err
}

// kafkaTally has the broker count the messages between offsets of one topic, in as few requests as possible.
type kafkaTally struct {
	topic  string
	ranges []client.SequenceRange
	sums   []*uint64 // for each range: where its count is added
	groups []*Group
}

// add arranges for the messages from offset from up to, but excluding, offset to to be added to sum.
func (k *kafkaTally) add(sum *uint64, partition uint16, from, to int64) {
	if from < to { // offset N is sequence N + 1
		k.ranges = append(k.ranges, client.SequenceRange{Partition: partition, First: uint64(from) + 1, Last: uint64(to)})
		k.sums = append(k.sums, sum)
	}
}

// addUnread adds a group that skips what it has not read before the sequence that start returns.
func (k *kafkaTally) addUnread(g *stat.KafkaGroup, t *stat.KafkaTopic, start func(partition uint16) uint64) {
	effect := &Group{Group: g.Group, Topic: t.Topic, Kafka: true, Members: uint32(len(g.Members))}
	k.groups = append(k.groups, effect)
	for _, p := range t.Partitions {
		if next, known := p.NextOffset(); known {
			k.add(&effect.Skipped, uint16(p.Partition), next, int64(start(uint16(p.Partition)))-1)
		}
	}
}

func (k *kafkaTally) run(ctx context.Context, c *client.Client, r *Report) error {
	if len(k.ranges) == 0 {
		return nil
	}
	counts, approximate, err := c.CountMessages(ctx, k.topic, k.ranges)
	for i, n := range counts {
		*k.sums[i] += n
	}
	r.Approximate = r.Approximate || approximate
	return err
}
