package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/client"
	clientadmin "github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/internal/clientkit/spread"
	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/protocol"
)

// topicPlan is what apply has to do for a declared topic.
type topicPlan struct {
	declaredTopic
	exists, changes, grows bool
	// changedKeys are the settings of an existing topic that change, as the file names them.
	changedKeys []string
	// request has the settings to send, or is nil. The topic has the settings after when the broker has applied them.
	request []byte
	after   metadata.TopicSettings
	// groupPlans has an entry for each declared group.
	groupPlans []groupPlan
}

// groupPlan is what apply has to do for a declared group.
type groupPlan struct {
	declaredGroup
	exists, changes, becomesOrdered bool
	// changedKeys are the settings of an existing group that change, as the file names them.
	changedKeys []string
}

// checkOffline returns what a broker without topics would refuse. It assumes that dead-letter topics exist.
func checkOffline(topics []declaredTopic) error {
	var partitions, cursors int
	for _, t := range topics {
		if _, err := newPlan(t, metadata.TopicSettings{}); err != nil {
			return fmt.Errorf("topics.%s: %w", t.name, err)
		}
		partitions += int(t.partitions)
		for _, g := range t.groups {
			settings, err := g.validSettings()
			if err != nil {
				return fmt.Errorf("topics.%s.groups.%s: %w", t.name, g.name, err)
			}
			if !settings.Broadcast {
				cursors += int(t.partitions)
			}
		}
	}
	if partitions > metadata.MaxPartitions || cursors > metadata.MaxAssignments {
		return fmt.Errorf("the topics have %d partitions and their groups read %d, but a broker's limits are %d and %d",
			partitions, cursors, metadata.MaxPartitions, metadata.MaxAssignments)
	}
	return nil
}

// newPlan validates a declaration with the broker's code, for a topic that has the settings before.
func newPlan(t declaredTopic, before metadata.TopicSettings) (topicPlan, error) {
	plan := topicPlan{declaredTopic: t}
	patch, err := t.kafka.patch(before, t.settings.asPatch())
	if err != nil {
		return plan, err
	}
	if len(patch) > 0 {
		plan.request = patch.JSON()
	}
	plan.after, err = before.Merge(patch)
	switch deadLetters := strings.HasPrefix(t.name, protocol.DLQPrefix); {
	case err != nil:
	case deadLetters && plan.after.Compacted():
		err = metadata.ErrCompactedDeadLetters
	case t.partitions != 0:
		err = metadata.CheckPartitionCount(t.name, int(t.partitions))
	}
	return plan, refusal(err)
}

// effectiveKeys returns the keys of the file without which a topic that has the settings before would end up with other
// settings. Comparing the stored forms would name the wrong keys, because some settings are stored as Kafka configs.
func (p *topicPlan) effectiveKeys(before metadata.TopicSettings) (keys []string) {
	for _, s := range topicSettings {
		without := p.declaredTopic
		without.settings = maps.Clone(without.settings)
		delete(without.settings, s.key)
		if s.key == clientadmin.TopicKafka {
			without.kafka = nil
		}
		if other, err := newPlan(without, before); err != nil || other.after != p.after {
			keys = append(keys, s.flag)
		}
	}
	return keys
}

// risks lists how the declaration would remove or lose messages of a topic that has the settings before.
func (p *topicPlan) risks(before metadata.TopicSettings) []metadata.Risk {
	// Repeating a policy that an earlier release stored without effect starts no compaction, but the file asks for it.
	declared := p.after
	if configs, _ := p.kafka.values(); configs[metadata.ConfigCleanupPolicy] != "" && declared.PolicyCompacts() {
		declared.Compaction = metadata.Compacting
	}
	return append(before.Risks(declared, p.name), before.DurabilityRisks(declared)...)
}

// refusal converts an error of package metadata, which may be nil.
func refusal(err error) error {
	if err == nil {
		return nil
	}
	return exit.Refusedf("%s", metadata.Reason(err))
}

// validSettings returns the settings that the group has if apply creates it.
func (g *declaredGroup) validSettings() (metadata.GroupSettings, error) {
	settings, err := metadata.ParseGroupSettings(g.settings.asPatch().JSON())
	if err == nil {
		err = metadata.CheckNewTags(settings.Tags, nil)
	}
	return settings, refusal(err)
}

// planTopic compares a declaration with the broker's topic, and refuses a change that would remove or lose messages.
func planTopic(ctx context.Context, c *client.Client, t declaredTopic) (topicPlan, error) {
	existing, err := c.Lookup(ctx, t.name)
	if errors.Is(err, client.ErrUnknownTopic) {
		if protocol.ValidateTopic([]byte(t.name)) != nil {
			return topicPlan{}, exit.Refusedf("the topic does not exist yet: the first dead letter creates it")
		}
		return newPlan(t, metadata.TopicSettings{})
	}
	if err != nil {
		return topicPlan{}, err
	}
	if t.partitions != 0 && t.partitions < existing.Partitions {
		return topicPlan{}, exit.Refusedf("partitions is %d, but the topic has %d, which cannot be lowered",
			t.partitions, existing.Partitions)
	}
	before, err := readTopicSettings(ctx, c, t.name)
	if err != nil {
		return topicPlan{}, err
	}
	plan, err := newPlan(t, before)
	if err != nil {
		return plan, err
	}
	plan.exists, plan.changes, plan.grows = true, plan.after != before, t.partitions > existing.Partitions
	plan.changedKeys = plan.effectiveKeys(before)
	if err = plan.checkChange(ctx, c, before); err == nil && plan.grows {
		_, err = c.GrowTopic(ctx, t.name, t.partitions, client.GrowOptions{DryRun: true})
	}
	return plan, err
}

// checkChange has the broker make a dry run of the change of settings, and refuses one that has risks.
func (p *topicPlan) checkChange(ctx context.Context, c *client.Client, before metadata.TopicSettings) error {
	var effect client.Effect
	if p.changes {
		var err error
		effect, err = c.PreviewUpdateTopic(ctx, p.name, p.request)
		if err != nil && !errors.Is(err, client.ErrFeatureNotEnabled) { // an older broker has no dry run
			return err
		}
	}
	risks := p.risks(before)
	if len(risks) == 0 {
		return nil
	}
	what := risks[0].Effect
	if effect.Messages > 0 && risks[0].Key != string(clientadmin.TopicDurability) {
		what += fmt.Sprintf(" (%d at once)", effect.Messages)
	}
	return exit.Refusedf("the new %s would %s: if you want that, set --%[1]s with "+
		"'mortarmq topics update %[3]s', and apply again", flagOf(topicSettings, risks[0].Key), what, p.name)
}

// planGroup validates a declaration, and refuses a change that puts the backlog of an existing group at risk.
func planGroup(ctx context.Context, c *client.Client, topic string, g declaredGroup, convert bool) (groupPlan, error) {
	plan := groupPlan{declaredGroup: g}
	before, err := readGroupSettings(ctx, c, topic, g.name)
	if errors.Is(err, client.ErrUnknownTopic) || errors.Is(err, client.ErrUnknownGroup) {
		settings, err := g.validSettings()
		plan.becomesOrdered = settings.Ordered
		return plan, err
	} else if err != nil {
		return plan, err
	}
	patch := g.settings.asPatch()
	after, err := before.Merge(patch)
	plan.exists, plan.changes, plan.becomesOrdered = true, !after.Equal(&before), after.Ordered && !before.Ordered
	if err != nil || !plan.changes {
		return plan, refusal(err)
	}
	plan.changedKeys = changedFlags(groupSettings, before.AppendJSON(nil), after.AppendJSON(nil))
	if after.Shared != before.Shared {
		plan.changedKeys = append(plan.changedKeys, "shared")
	}
	if !convert || !before.IsConvertible(&after) {
		_, err := c.PreviewUpdateGroup(ctx, topic, g.name, patch.JSON())
		// A worker may give its own group the first settings without the grant to update it.
		mayDeclare := errors.Is(err, client.ErrAccessDenied) && before.IsDefault()
		if err != nil && !mayDeclare && !errors.Is(err, client.ErrFeatureNotEnabled) { // an older broker has no dry run
			return plan, err
		}
	}
	if risks := before.Risks(&after); len(risks) > 0 {
		return plan, checkNoBacklog(ctx, c, topic, g.name, risks[0])
	}
	return plan, nil
}

func readGroupSettings(ctx context.Context, c *client.Client, topic, group string) (metadata.GroupSettings, error) {
	text, err := c.GroupSettings(ctx, topic, group)
	if err != nil {
		return metadata.GroupSettings{}, err
	}
	return metadata.ParseGroupSettings(text)
}

// checkNoBacklog refuses a change that has a risk while the group has unfinished messages.
func checkNoBacklog(ctx context.Context, c *client.Client, topic, group string, risk metadata.Risk) error {
	groups, err := clientadmin.New(c).Groups(ctx, topic)
	i := slices.IndexFunc(groups, func(g clientadmin.Group) bool { return g.Name == group })
	if err != nil || i < 0 {
		return err
	}
	backlog := groups[i].InFlight + groups[i].Waiting
	if backlog == 0 {
		return nil
	}
	return exit.Refusedf("the group has %s, and with the new %s setting it would %s: wait until it has finished "+
		"them, or change --%[2]s with 'mortarmq groups update %[4]s --topic %[5]s', and apply again",
		cli.Count(int(backlog), "unfinished message"), flagOf(groupSettings, risk.Key), risk.Effect, group, topic)
}

// checkNewOrder refuses a growth that the broker would refuse once the file's groups are ordered. The broker's dry run
// covers only those that are ordered now. A topic that can grow is not spread, so one report has all of it.
func (p *topicPlan) checkNewOrder(ctx context.Context, c *client.Client) error {
	ordered := slices.DeleteFunc(slices.Clone(p.groupPlans), func(g groupPlan) bool { return !g.becomesOrdered })
	if !p.grows || len(ordered) == 0 {
		return nil
	}
	earlier, err := spread.Ask(ctx, c, protocol.Stats{Topic: p.name})
	if err != nil {
		return err
	}
	if err := ctxtime.Sleep(ctx, metadata.QuietPeriod); err != nil {
		return err
	}
	now, err := spread.Ask(ctx, c, protocol.Stats{Topic: p.name})
	if err != nil {
		return err
	}
	const refused = "the topic cannot get more partitions now, because the file makes group %q ordered, and "
	publishedEarlier, _ := countMessages(earlier)
	published, stored := countMessages(now)
	if published != publishedEarlier {
		return exit.Refusedf(refused+"the topic is being published to: stop the producers", ordered[0].name)
	}
	for _, g := range ordered {
		var backlog uint64
		if i := slices.IndexFunc(now.Groups, func(s stat.Group) bool { return s.Group == g.name }); i >= 0 {
			backlog = now.Groups[i].InFlight + now.Groups[i].Waiting
		} else if g.start == protocol.StartEarliest {
			backlog = stored
		}
		if backlog > 0 {
			return exit.Refusedf(refused+"later messages would overtake its unfinished ones (%d): apply the file without "+
				"the new partitions, stop the producers, and wait until the group has finished them", g.name, backlog)
		}
	}
	return nil
}

// countMessages returns how many messages the topics of a report have ever had, and how many they still have.
func countMessages(r *stat.Report) (published, stored uint64) {
	for _, t := range r.Topics {
		for _, p := range t.PartitionStats {
			published += p.LastSeq
			stored += p.Stored()
		}
	}
	return published, stored
}
