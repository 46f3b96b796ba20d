//go:build interop

package kafka

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness/jvm"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// scenarios use stock clients where a detail of the broker decides whether they lose or skip messages. Apache Kafka and
// MortarMQ have to pass the same assertions.
var scenarios = map[string]func(*scenario){
	"late-commit":         func(s *scenario) { s.lateEndTxn("commit", "abort", "first") },
	"late-abort":          func(s *scenario) { s.lateEndTxn("abort", "commit", "debit", "credit") },
	"send-after-timeout":  func(s *scenario) { s.sendAfterTimeout(protocolV2) },
	"timeout-original":    func(s *scenario) { s.sendAfterTimeout(originalProtocol) },
	"change-after-stage":  (*scenario).changeAfterStaging,
	"resume-compacted":    (*scenario).resumeAfterCompaction,
	"trim-once-compacted": func(s *scenario) { s.deleteAfterCompaction("delete") },
	"trim-compacted":      func(s *scenario) { s.deleteAfterCompaction("compact,delete") },
}

func TestInteropScenarios_SameResultsAsKafka(t *testing.T) {
	t.Parallel()
	compareScenarios(t, 80) // enough for MortarMQ to move aborted ranges into their partitions
}

// Kafka needs a minute for these 262,144 abort markers.
func TestSoakScenarios_SameResultsAsKafka(t *testing.T) { compareScenarios(t, 1024) }

func compareScenarios(t *testing.T, aborts int) {
	producer, err := jvm.Compile(t.Context(), "testdata/ScriptedProducer.java")
	check(t, err)
	// Scenarios mostly wait, so more of them run at once than -parallel would allow.
	var sides sync.WaitGroup
	for side, start := range map[string]func(*testing.T) string{"Kafka": startApacheKafka, "MortarMQ": startOneShard} {
		sides.Go(func() {
			t.Run(side, func(t *testing.T) {
				addrs, apache := start(t), side == "Kafka"
				runScenarios(t, scenario{addrs: addrs, apache: apache, program: producer}, aborts)
				if apache { // this saves starting another Kafka
					t.Run("bench", func(t *testing.T) { checkBench(t, addrs, "no, if this is Apache Kafka") })
				}
			})
		})
	}
	sides.Wait()
}

func startApacheKafka(t *testing.T) (addr string) {
	k, err := jvm.StartKafka(t.Context(), t.TempDir(), map[string]string{
		"auto.create.topics.enable": "false", "log.cleaner.backoff.ms": "200",
		"log.cleaner.dedupe.buffer.size": "2097152",
		"log.index.size.max.bytes":       "65536", "transaction.abort.timed.out.transaction.cleanup.interval.ms": "500",
	})
	check(t, err)
	t.Cleanup(k.Stop)
	admin := kadm.NewClient(newClient(t, k.Addr))
	await.Until(t, "Kafka has created its group coordinator", func() error {
		_, err := admin.FetchOffsets(t.Context(), "first")
		return err
	})
	return k.Addr
}

// startOneShard starts three nodes on which all partitions share the limits of one shard. The lease is long because
// a held request must reach the node that is still the coordinator.
func startOneShard(t *testing.T) (addrs string) {
	f := site.Start(t, site.Options{Nodes: 3, Kafka: true, Config: site.Config{"shards": 1, "lease_ms": 15_000}})
	f.AwaitFeatures()
	return f.KafkaAddrs()
}

func runScenarios(t *testing.T, shared scenario, aborts int) {
	run := func(name string, play func(*scenario)) {
		t.Run(name, func(t *testing.T) {
			s := new(shared)
			s.t, s.ctx, s.topic = t, longContext(t), name
			s.plain = s.client()
			s.admin = kadm.NewClient(s.plain)
			s.admin.SetTimeoutMillis(int32(await.Limit.Milliseconds()))
			play(s)
		})
	}
	var running sync.WaitGroup
	for name, play := range scenarios {
		running.Go(func() { run(name, play) })
	}
	running.Wait()
	run("many-aborts", func(s *scenario) { s.commitAfterAborts(aborts) }) // alone, because it keeps the broker busy
}

// lateEndTxn has the end of one transaction arrive again in the middle of the next, which has the other outcome.
func (s *scenario) lateEndTxn(late, next string, want ...string) {
	s.createTopic(nil)
	relay := startRelay(s.t, s.addrs, protocolV2)
	p := s.startProducer(relay.addrs, "request.timeout.ms=15000")
	p.run("begin", "send first")
	relay.holdEndTxn.Store(true)
	p.run(late, "begin", "send debit")
	s.equal("the response to the late EndTxn", relay.deliverEndTxn(s.ctx), kerr.ProducerFenced.Code)
	p.run("send credit", next)
	s.markEnd()
	s.equal("the committed messages", s.read(), want)
	relay.checkProtocol()
}

func (s *scenario) sendAfterTimeout(protocol txnProtocol) {
	s.createTopic(nil)
	relay := startRelay(s.t, s.addrs, protocol)
	p := s.startProducer(relay.addrs, "transaction.timeout.ms=30000") // it also bounds the sends that must succeed
	p.run("begin", "send early")
	s.awaitTransaction("CompleteAbort")
	s.equal("the late send", p.try("send late"), "InvalidProducerEpochException")
	if protocol == originalProtocol && s.apache { // see docs/reference/kafka-differences.md
		s.equal("the abort", p.try("abort"), "ProducerFencedException")
		return
	}
	// The client fails a send before it notes that it needs a new epoch, and an abort in between asks for none. Once a
	// second send has failed, the note is made.
	if protocol == originalProtocol && !strings.HasSuffix(p.try("send later"), "Exception") {
		s.t.Fatal("a second late send succeeded")
	}
	p.run("abort", "begin", "send next", "commit")
	s.markEnd()
	s.equal("the committed messages", s.read(), []string{"next"})
	relay.checkProtocol()
}

// changeAfterStaging changes groups while a transaction has staged an offset for them.
func (s *scenario) changeAfterStaging() {
	s.createTopic(nil)
	commit := func(group string, offset int64) {
		var offsets kadm.Offsets
		offsets.AddOffset(s.topic, 0, offset, -1)
		check(s.t, s.admin.CommitAllOffsets(s.ctx, group, offsets))
	}
	want := map[string][]int64{"unchanged": {5}, "overwritten": {9}, "deleted": nil}
	p := s.startProducer(s.addrs)
	p.run("begin", "send output")
	for group := range want {
		commit(group, 1)
		p.run("stage " + group + " 5")
	}
	commit("overwritten", 9)
	deleted, err := s.admin.DeleteGroup(s.ctx, "deleted")
	check(s.t, errors.Join(err, deleted.Err))
	p.run("commit")
	s.awaitTransaction("CompleteCommit")
	for group, offsets := range want {
		fetched, err := s.admin.FetchOffsets(s.ctx, group)
		check(s.t, errors.Join(err, fetched.Error()))
		var got []int64
		fetched.Each(func(o kadm.OffsetResponse) { got = append(got, o.At) })
		s.equal("the offsets of the group "+group, got, offsets)
	}
}

// resumeAfterCompaction resumes a default sarama group at an offset that compaction has removed. sarama skips to the
// end if that is below the earliest offset.
func (s *scenario) resumeAfterCompaction() {
	s.createTopic(compactSoon)
	s.updateKeys(1)
	first, _, _ := strings.Cut(s.addrs, ",")
	saramaLib{}.consume(s.ctx, s.t, first, s.topic, s.topic, scenarioKeys)
	newest := s.updateTwiceAndCompact()
	s.equal("the earliest offset", s.earliest(), 0)

	g, err := sarama.NewConsumerGroup([]string{first}, s.topic, sarama.NewConfig())
	check(s.t, err)
	defer g.Close()
	ctx, cancel := context.WithTimeout(s.ctx, await.Limit)
	defer cancel()
	h := &saramaHandler{want: scenarioKeys + 1, done: cancel}
	for ctx.Err() == nil {
		check(s.t, g.Consume(ctx, []string{s.topic}, h))
	}
	var got []string
	for _, m := range h.got {
		got = append(got, m.value)
	}
	s.equal("what the group reads", got, append(newest, endMark))
}

// deleteAfterCompaction deletes up to an offset that compaction has removed, and then up to one that it has kept.
func (s *scenario) deleteAfterCompaction(policy string) {
	s.createTopic(compactSoon)
	s.updateKeys(1)
	newest := s.updateTwiceAndCompact()
	change := []kadm.AlterConfig{{Name: "cleanup.policy", Value: &policy}}
	altered, err := s.admin.AlterTopicConfigs(s.ctx, change, s.topic)
	check(s.t, err)
	check(s.t, altered[0].Err)
	for _, offset := range []int64{15, 25} {
		var before kadm.Offsets
		before.AddOffset(s.topic, 0, offset, -1)
		var deleted kadm.DeleteRecordsResponses
		await.Until(s.t, "DeleteRecords is accepted", func() (err error) { // Kafka applies a config after confirming it
			deleted, err = s.admin.DeleteRecords(s.ctx, before)
			return errors.Join(err, deleted.Error())
		})
		s.equal("the low watermark", deleted[s.topic][0].LowWatermark, offset)
		s.equal("the earliest offset", s.earliest(), offset)
		s.equal("the remaining messages", s.read(), newest[max(0, offset-2*scenarioKeys):])
	}
}

// commitAfterAborts leaves aborted messages in many partitions, as a crash loop does, and then uses another topic.
func (s *scenario) commitAfterAborts(transactions int) {
	const partitions, producers = 256, 4
	wide := *s
	wide.topic += "-wide"
	createTopic(s.ctx, s.t, s.admin, wide.topic, partitions)
	failures := make([]error, producers)
	var running sync.WaitGroup
	for i := range producers {
		running.Go(func() {
			failures[i] = wide.transact(fmt.Sprint(wide.topic, i), transactions/producers, partitions, kgo.TryAbort)
		})
	}
	running.Wait()
	check(s.t, errors.Join(failures...))
	s.createTopic(nil)
	check(s.t, s.transact(s.topic, 1, 1, kgo.TryCommit))
	s.markEnd()
	s.equal("the committed messages", s.read(), []string{"0"})
	wide.markEnd()
	s.equal("the visible aborted messages", wide.read(), []string{})
}

// transact runs n transactions, each of which writes its number to the first partitions of the topic.
func (s *scenario) transact(id string, n int, partitions int32, outcome kgo.TransactionEndTry) error {
	c := s.client(kgo.TransactionalID(id), kgo.TransactionTimeout(await.Limit), kgo.ManualFlushing(),
		kgo.ProducerBatchCompression(kgo.NoCompression()))
	defer c.Close()
	for i := range n {
		if err := c.BeginTransaction(); err != nil {
			return err
		}
		produced := kgo.AbortingFirstErrPromise(c)
		for partition := range partitions {
			c.Produce(s.ctx, &kgo.Record{Partition: partition, Value: fmt.Append(nil, i)}, produced.Promise())
		}
		if err := errors.Join(c.Flush(s.ctx), produced.Err(), c.EndTransaction(s.ctx, outcome)); err != nil {
			return fmt.Errorf("transaction %d of %s: %w", i, id, err)
		}
	}
	return nil
}
