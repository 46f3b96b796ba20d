//go:build interop

package differential

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/faults/history/check"
	"github.com/mortarmq/mortarmq/tests/harness/epochs"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// Two brokers count their epochs differently once a leader has changed. So these tests do not compare the numbers, but
// apply one rule to both: check.Misleading.

// epochSide is a partition that lives through a change of leader, and the epochs that were stated for it.
type epochSide struct {
	t     *testing.T
	ctx   context.Context
	topic string
	// addrs has the address of each node by its id, and login what a client needs to connect.
	addrs      map[int]string
	login      []kgo.Opt
	statements []check.Statement
}

func newEpochSide(t *testing.T, addrs map[int]string, login ...kgo.Opt) *epochSide {
	topic := "epochs-" + strconv.FormatInt(time.Now().UnixNano(), 36) // runs may share a Kafka
	return &epochSide{t: t, ctx: site.Context(t), topic: topic, addrs: addrs, login: login}
}

func (s *epochSide) client(opts ...kgo.Opt) *kgo.Client {
	var seeds []string
	for _, addr := range s.addrs {
		seeds = append(seeds, addr)
	}
	c, err := kgo.NewClient(slices.Concat(s.login, opts, []kgo.Opt{
		kgo.SeedBrokers(seeds...), kgo.DefaultProduceTopic(s.topic), kgo.MetadataMinAge(100 * time.Millisecond),
		kgo.UnknownTopicRetries(-1),
	})...)
	must(s.t, err)
	s.t.Cleanup(c.Close)
	return c
}

func (s *epochSide) publish(c *kgo.Client) {
	must(s.t, c.ProduceSync(s.ctx, &kgo.Record{Value: []byte("order")}).FirstErr())
}

// publishInTransaction leaves the transaction open.
func (s *epochSide) publishInTransaction(id string) *kgo.Client {
	c := s.client(kgo.TransactionalID(s.topic+id), kgo.TransactionTimeout(10*time.Minute))
	must(s.t, c.BeginTransaction())
	s.publish(c)
	return c
}

// survey asks every node, until one has served a whole survey.
func (s *epochSide) survey() {
	await.True(s.t, "the leader has stated its epochs", func() (served bool) {
		for node, addr := range s.addrs {
			probe := epochs.Probe{Topic: s.topic, Node: node, Groups: []string{s.topic}}
			must(s.t, probe.Dial(addr, s.login...))
			statements, err := probe.Survey(s.ctx, epochs.AllRecords)
			probe.Close()
			s.statements = append(s.statements, statements...)
			serves := func(s check.Statement) bool { return s.Kind == check.Serves }
			served = served || (err == nil && slices.ContainsFunc(statements, serves))
		}
		return served
	})
}

// play leaves an aborted and an open transaction behind a change of leader. MortarMQ then makes up a control batch
// that records of the old epoch follow. It also moves a group to the start, as a tool would.
func (s *epochSide) play(replicas int16, changeLeader func(*epochSide)) *epochSide {
	plain := s.client()
	admin := kadm.NewClient(plain)
	_, err := admin.CreateTopic(s.ctx, 1, replicas, nil, s.topic)
	must(s.t, err)
	s.publish(plain)
	aborted := s.publishInTransaction("aborted")
	must(s.t, aborted.EndTransaction(s.ctx, kgo.TryAbort))
	await.True(s.t, "the abort is in the partition", func() bool {
		stable, err := admin.ListCommittedOffsets(s.ctx, s.topic)
		return err == nil && stable[s.topic][0].Offset > 1
	})
	s.publishInTransaction("open")
	s.survey()

	changeLeader(s)
	s.publish(plain)
	await.Until(s.t, "the group is at the start", func() error {
		start, err := admin.ListStartOffsets(s.ctx, s.topic)
		if err != nil || start.Error() != nil {
			return cmp.Or(err, start.Error())
		}
		return admin.CommitAllOffsets(s.ctx, s.topic, start.Offsets())
	})
	s.survey()
	return s
}

// misleading returns the sources of the statements that break the rule, in order and without repeats.
func (s *epochSide) misleading(statements []check.Statement) (sources []string) {
	for _, v := range check.CheckEpochs(statements) {
		index, err := strconv.Atoi(strings.Fields(v.Text)[1])
		must(s.t, err)
		sources = append(sources, statements[index].Source)
	}
	slices.Sort(sources)
	return slices.Compact(sources)
}

func (s *epochSide) wantMisleading(broker string, want ...string) {
	if got := s.misleading(s.statements); !slices.Equal(got, want) {
		s.t.Errorf("in %s, the epochs of %q mislead, want %q: %v", broker, got, want, check.CheckEpochs(s.statements))
	}
}

// wantPlantedFaultsFound gives one kind of statement at a time the newest epoch, which the rule must report.
func (s *epochSide) wantPlantedFaultsFound() {
	newest := slices.MaxFunc(s.statements, func(a, b check.Statement) int { return cmp.Compare(a.Epoch, b.Epoch) }).Epoch
	for _, source := range []string{epochs.Earliest, epochs.Stable, epochs.ByTime, epochs.Committed, epochs.Marker} {
		planted := slices.Clone(s.statements)
		for i := range planted {
			if planted[i].Source == source {
				planted[i].Epoch = newest
			}
		}
		if !slices.Contains(s.misleading(planted), source) {
			s.t.Errorf("the rule accepts the newest epoch for %s", source)
		}
	}
}

func playEpochsOnCluster(t *testing.T, ours *broker, nodes *site.Fixture) {
	addrs := map[int]string{}
	for _, n := range nodes.Nodes {
		addrs[n.ID] = n.KafkaAddr
	}
	s := newEpochSide(t, addrs, kgo.DialTLSConfig(ours.tls)).play(1, func(s *epochSide) {
		to, operator := (nodes.Leader()+1)%len(addrs), site.Dial(t, nodes.Addrs(), client.WithTLS(ours.tls))
		await.Until(t, "the leadership has moved", func() error {
			_, err := operator.TransferLeader(s.ctx, to)
			return err
		})
	})
	s.wantMisleading("MortarMQ")
	s.wantPlantedFaultsFound()
}

// compareEpochs has only one Kafka broker, whose leader cannot change.
func compareEpochs(t *testing.T, kafka, ours *broker, nodes *site.Fixture) {
	newEpochSide(t, map[int]string{int(kafka.node): kafka.addr}).play(1, func(*epochSide) {}).wantMisleading("Kafka")
	playEpochsOnCluster(t, ours, nodes)
}

// Kafka keeps the rule with one exception: it states the current epoch with the last stable offset.
func TestSoakSameEpochsAsKafka(t *testing.T) {
	pair := startKafkaPair(t)
	newEpochSide(t, map[int]string{1: pair.follower, 2: pair.addr}).play(2, func(s *epochSide) {
		admin := kadm.NewClient(s.client())
		leader := func() int32 {
			topics, err := admin.ListTopics(s.ctx, s.topic)
			must(t, err)
			return topics[s.topic].Partitions[0].Leader
		}
		other := 3 - leader()
		var move kadm.AlterPartitionAssignmentsReq
		move.Assign(s.topic, 0, []int32{other})
		_, err := admin.AlterPartitionAssignments(s.ctx, move)
		must(t, err)
		await.Equal(t, "the other broker leads", other, leader)
	}).wantMisleading("Kafka", epochs.Stable)
	ours, nodes := startCluster(t)
	playEpochsOnCluster(t, ours, nodes)
}
