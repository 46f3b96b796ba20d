package kafkaimport

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/importwire"
)

// noteHiddenGroups warns if Kafka may have groups that it does not list for this login.
func (m *move) noteHiddenGroups(ctx context.Context) error {
	const remedy = "Hidden groups are not copied; the login needs Describe on the cluster and on every group"
	listed, err := m.kafka.listGroups(ctx)
	if err != nil {
		return err
	}
	if len(listed) == 0 {
		m.noteOnce("warning: this login sees no groups in Kafka. %s", remedy)
		return nil
	}
	if offered, err := m.kafka.offers(ctx, kmsg.DescribeCluster); !offered {
		return err
	}
	req := kmsg.NewPtrDescribeClusterRequest()
	req.IncludeClusterAuthorizedOperations = true
	resp, err := req.RequestWith(ctx, m.kafka.client)
	if err != nil {
		return m.kafka.failed("describe the cluster", err)
	}
	// A negative set means that the broker does not report the rights.
	if rights := resp.ClusterAuthorizedOperations; rights >= 0 && rights&(1<<kmsg.ACLOperationDescribe) == 0 {
		m.noteOnce("warning: this login may see only some of Kafka's groups. %s", remedy)
	}
	return nil
}

// noteSwitchEffects names what the switch of the unfinished topics would leave behind or let expire. extents and
// theirs are Kafka's.
func (m *move) noteSwitchEffects(ctx context.Context, s *survey, extents map[partition]extent, theirs groups) error {
	if err := m.noteHiddenGroups(ctx); err != nil {
		return err
	}
	for _, name := range theirs.names() {
		m.noteRepeatedJobs(name, theirs[name], extents)
		if theirs[name].kind == streamsGroup {
			m.noteOnce("warning: the Streams application %q needs group.protocol=classic in MortarMQ", name)
		}
	}
	if err := m.noteSplitGroups(ctx, s, theirs); err != nil {
		return err
	}
	check := expiryCheck{move: m, holder: m.kafka, extents: extents, groups: theirs}
	return check.run(ctx, s.unfinished())
}

// noteSplitGroups warns of groups that move, but also need a topic that is neither selected nor finished.
func (m *move) noteSplitGroups(ctx context.Context, s *survey, theirs groups) error {
	users := map[string][]string{} // by topic
	for _, name := range theirs.names() {
		for topicName := range theirs[name].topics {
			users[topicName] = append(users[topicName], name)
		}
	}
	for name := range s.kafka.topics {
		if !strings.HasSuffix(name, changelogSuffix) {
			continue
		}
		if id := theirs.applicationOf(name); id != "" {
			users[name] = append(users[name], id)
		}
	}
	others := slices.DeleteFunc(slices.Sorted(maps.Keys(users)), m.selects)
	statuses, err := m.mortar.statuses(ctx, s.mortar.controller, others)
	if err != nil {
		return err
	}
	for _, topicName := range others {
		for _, name := range users[topicName] {
			if statuses[topicName].State != importwire.Finished {
				m.noteOnce("warning: group %q also uses topic %s, which is not selected and stays in Kafka",
					name, topicName)
			}
		}
	}
	return nil
}
