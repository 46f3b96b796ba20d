package preview

import (
	"context"
	"fmt"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/stat"
)

// Cause is a change that removes messages. Its value begins the summary.
type Cause string

// The causes of a removal.
const (
	Purge         Cause = "The purge"
	TopicDeletion Cause = "Deleting the topic"
	Retention     Cause = "With these settings, the next retention check"
)

// Removal describes the preview of a change that removes messages from a topic.
func Removal(ctx context.Context, c *client.Client, cause Cause, topic string, e *client.Effect) (*Report, error) {
	var kafka []stat.KafkaGroup
	var kafkaErr error
	if e.Messages > 0 {
		kafka, kafkaErr = KafkaGroups(ctx, c, topic)
	}
	r, err := RemovalForGroups(ctx, c, cause, topic, e, kafka)
	if err == nil && kafkaErr != nil {
		r.say("It is unknown which Kafka groups lose unread messages: %v.", kafkaErr)
	}
	return r, err
}

// RemovalForGroups is Removal for the given Kafka groups.
func RemovalForGroups(
	ctx context.Context, c *client.Client, cause Cause, topic string, e *client.Effect, kafka []stat.KafkaGroup,
) (*Report, error) {
	r := newReport(topic, e)
	r.sayRisks(fmt.Sprintf("Topic %q", topic), e.Risks)
	if e.Compacts {
		r.say("This preview does not count what compaction removes, which can be most of the topic. " +
			"Readers and Kafka groups that have not read those messages never get them.")
	}
	if e.Messages > 0 || !e.Compacts { // beside compaction, a count of 0 would read as no loss
		r.say("%s permanently removes %s%s.", cause, count(e.Messages, "message"), includingDelayed(e.Delayed))
		if cause == Retention && r.Risky {
			r.say("More can be lost later: that count covers only this check, and a size limit removes only whole segments.")
		}
	}
	if e.HeldBack > 0 {
		r.say("%s", HeldBack(e.HeldBack))
	}
	tally := kafkaTally{topic: topic}
	var unknown []*stat.KafkaGroup
	for g, t := range stat.KafkaPositions(kafka) {
		if t.Topic != topic || e.Messages == 0 {
			continue
		}
		tally.addUnread(g, t, func(partition uint16) uint64 { return e.Starts[partition] })
		if len(t.Unreachable) > 0 || t.StartUnknown() {
			unknown = append(unknown, g)
		}
	}
	if err := tally.run(ctx, c, r); err != nil {
		return nil, err
	}
	for _, g := range tally.groups {
		if g.Skipped > 0 {
			r.Groups = append(r.Groups, *g)
		}
	}
	r.sayLosses()
	for _, g := range unknown[:min(len(unknown), maxNamedGroups)] {
		r.say("It is unknown how many messages Kafka group %q has not read: "+
			"it has not committed in every partition, or a replica group is unreachable.", g.Group)
	}
	return r.finish(), nil
}

// HeldBack returns the sentence about the messages that a purge leaves.
func HeldBack(messages uint64) string {
	return "The purge leaves " + count(messages, "message") +
		" that an open Kafka transaction holds back; purge again once that has ended."
}

func (r *Report) sayLosses() {
	for _, g := range r.Groups[:min(len(r.Groups), maxNamedGroups)] {
		r.say("%s loses %s%s.", g.title(), count(g.Skipped, "unfinished message"), includingDelayed(g.Delayed))
	}
	if more := len(r.Groups) - maxNamedGroups; more > 0 {
		r.say("Unfinished messages are also lost in %s.", count(uint64(more), "other group"))
	}
}
