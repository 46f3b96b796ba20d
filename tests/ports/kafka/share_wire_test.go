package kafka

import (
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// The share group and the topic of most tests.
const shareGroup, shareTopic = "workers", "jobs"

// wireWorker is a share consumer of one partition that sends only what a test tells it to.
type wireWorker struct {
	*wire
	id    string
	topic [16]byte
	epoch int32
}

func (w *wire) shareBeat(member string, epoch int32, topics ...string) *kmsg.ShareGroupHeartbeatResponse {
	return w.do(&kmsg.ShareGroupHeartbeatRequest{
		Version: 1, GroupID: shareGroup, MemberID: member, MemberEpoch: epoch, SubscribedTopicNames: topics,
	}).(*kmsg.ShareGroupHeartbeatResponse)
}

func (b *broker) wireWorker() *wireWorker { return b.wireWorkerOn(shareTopic) }

func (b *broker) wireWorkerOn(topic string) *wireWorker {
	b.t.Helper()
	w := &wireWorker{wire: b.dial(b.t), id: rand.Text()}
	joined := w.shareBeat(w.id, 0, topic)
	w.code(joined.ErrorCode, nil)
	w.topic = joined.Assignment.TopicPartitions[0].TopicID
	return w
}

func groupConfig(name, value string) *kmsg.IncrementalAlterConfigsRequest {
	return &kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: shareGroup,
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: name, Value: &value}},
	}}}
}

func (w *wire) configureGroup(name, value string, want *kerr.Error) {
	w.t.Helper()
	w.code(w.do(groupConfig(name, value)).(*kmsg.IncrementalAlterConfigsResponse).Resources[0].ErrorCode, want)
}

type acquiredRange = kmsg.ShareFetchResponseTopicPartitionAcquiredRecord

func (w *wireWorker) fetchOnce(records, bytes int) []string {
	w.t.Helper()
	return describeAcquired(w.acquireRanges(records, bytes)...)
}

func (w *wireWorker) acquireRanges(records, bytes int) []acquiredRange {
	w.t.Helper()
	resp := w.do(&kmsg.ShareFetchRequest{
		Version: 2, GroupID: new(shareGroup), MemberID: &w.id, ShareSessionEpoch: w.epoch, MaxWaitMillis: 200,
		MaxRecords: int32(records), MaxBytes: int32(bytes), Topics: []kmsg.ShareFetchRequestTopic{{
			TopicID: w.topic, Partitions: make([]kmsg.ShareFetchRequestTopicPartition, 1),
		}},
	}).(*kmsg.ShareFetchResponse)
	w.epoch++
	w.code(resp.ErrorCode, nil)
	p := resp.Topics[0].Partitions[0]
	w.code(p.ErrorCode, nil)
	return p.AcquiredRecords
}

// describeAcquired returns records as "offset#delivery".
func describeAcquired(ranges ...acquiredRange) (got []string) {
	for _, r := range ranges {
		for offset := r.FirstOffset; offset <= r.LastOffset; offset++ {
			got = append(got, fmt.Sprintf("%d#%d", offset, r.DeliveryCount))
		}
	}
	return got
}

func (w *wireWorker) acquireAny(n, bytes int) (got []string) {
	w.t.Helper()
	for len(got) < n { // the connection has a deadline
		got = append(got, w.fetchOnce(n-len(got), bytes)...)
	}
	slices.Sort(got)
	return got
}

func (w *wireWorker) acquire(want ...string) {
	w.t.Helper()
	w.equal(w.acquireAny(len(want), 1<<20), want)
}

// acknowledge gives the records from first on one status each.
func (w *wireWorker) acknowledge(want *kerr.Error, first int64, statuses ...kgo.AckStatus) {
	w.t.Helper()
	type batch = kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch
	b := batch{FirstOffset: first, LastOffset: first + int64(len(statuses)) - 1}
	for _, s := range statuses {
		b.AcknowledgeTypes = append(b.AcknowledgeTypes, int8(s))
	}
	partitions := []kmsg.ShareAcknowledgeRequestTopicPartition{{AcknowledgementBatches: []batch{b}}}
	resp := w.do(&kmsg.ShareAcknowledgeRequest{
		Version: 2, GroupID: new(shareGroup), MemberID: &w.id, ShareSessionEpoch: w.epoch,
		IsRenewAck: slices.Contains(statuses, kgo.AckRenew),
		Topics:     []kmsg.ShareAcknowledgeRequestTopic{{TopicID: w.topic, Partitions: partitions}},
	}).(*kmsg.ShareAcknowledgeResponse)
	w.epoch++
	w.code(resp.ErrorCode, nil)
	w.code(resp.Topics[0].Partitions[0].ErrorCode, want)
}

// startJobs starts a broker with shareTopic, where a lock lasts longer than any test.
func startJobs(t *testing.T) *broker {
	t.Parallel()
	b := startBroker(t, site.Config{"delivery_lease_ms": 3_600_000})
	b.createTopic(shareTopic, 1)
	return b
}

func (b *broker) awaitOutput(want string, args ...string) {
	b.t.Helper()
	await.Until(b.t, fmt.Sprint(args, " prints ", want), func() error {
		if got := b.cli(args...); !strings.Contains(got, want) {
			return fmt.Errorf("it prints:\n%s", got)
		}
		return nil
	})
}

func TestShareGroup_WhatUsesAnAttempt(t *testing.T) {
	b := startJobs(t)
	b.cli("pub", shareTopic, "before the group")
	w := b.wireWorker()
	b.cli("pub", shareTopic, "good", "bad")
	w.acquire("1#1", "2#1")
	w.configureGroup("share.delivery.count.limit", "9", nil)
	w.epoch = -1 // a clean close uses one
	w.acknowledge(nil, 1, kgo.AckAccept)
	w = b.wireWorker()
	w.acquire("2#2")
	w.epoch = 0 // a new session does not
	w.acquire("2#2")
	w.acknowledge(nil, 2, kgo.AckRelease)
	w.acquire("2#3")
	check(t, w.conn.Close())

	slow := b.wireWorker()
	slow.configureGroup("share.record.lock.duration.ms", "1000", nil)
	slow.acquire("2#4")
	slow.configureGroup("share.record.lock.duration.ms", "3600000", nil)
	slow.configureGroup("share.delivery.count.limit", "5", nil)
	w = b.wireWorker()
	w.acquire("2#5")
	slow.acknowledge(kerr.InvalidRecordState, 2, kgo.AckAccept)
	w.acknowledge(nil, 2, kgo.AckRelease)
	b.awaitOutput("released by a share consumer", "dlq", "show", shareGroup, "1")
	w.equal(b.Metrics(0).Sum("mortarmq_kafka_share_released_records_total"), 2.0)
}

func TestShareGroup_ACloseChargesOnlySentRecordsAndSkipsTheBackoff(t *testing.T) {
	b := startJobs(t)
	b.cli("groups", "create", shareGroup, "--topic", shareTopic, "--shared", "--retry", "1h", "--max-attempts", "2")
	b.cli("pub", shareTopic, "good", "bad", "unsent")
	w := b.wireWorker()
	w.acquire("0#1", "1#1")
	w.epoch = -1
	w.acknowledge(nil, 0, kgo.AckAccept)
	w = b.wireWorker()
	w.acquire("1#2", "2#1")
	w.epoch = -1
	w.acknowledge(nil, 2, kgo.AckAccept)
	b.awaitOutput("closed without acknowledging", "dlq", "show", shareGroup, "1")
}

func TestShareGroup_TheLastAttemptComesAloneUnderTheBrokersLimit(t *testing.T) {
	t.Parallel()
	b := startBroker(t, site.Config{"delivery_lease_ms": 3_600_000, "delivery_max_attempts": 3})
	b.createTopic(shareTopic, 1)
	b.cli("groups", "create", shareGroup, "--topic", shareTopic, "--shared", "--retry", "10ms")
	b.cli("pub", shareTopic, "a", "b", "c")
	w := b.wireWorker()
	for range 2 {
		w.acquireAny(3, 1<<20)
		w.acknowledge(nil, 0, kgo.AckRelease, kgo.AckRelease, kgo.AckRelease)
	}
	for seen := 0; seen < 3; {
		got := w.fetchOnce(500, 1<<20)
		if len(got) > 1 {
			t.Fatalf("one fetch acquired %v", got)
		}
		seen += len(got)
	}
}

func TestShareGroup_DelaysRedriveAndRestore(t *testing.T) {
	b := startJobs(t)
	b.cli("pub", shareTopic, "later", "--delay", "1h")
	b.cli("pub", shareTopic, "good", "bad", "held")
	b.dial(t).configureGroup("share.auto.offset.reset", "by_duration:P1D", nil)
	w := b.wireWorker()
	w.acquire("1#1", "2#1", "3#1")
	w.acknowledge(nil, 1, kgo.AckAccept, kgo.AckReject)
	b.awaitOutput("rejected by a share consumer", "dlq", "show", shareGroup, "1")
	b.move()
	b.AwaitFeatures()
	classic := b.dial(t)
	joined := classic.do(joinRequest(0, shareGroup, "", shareTopic)).(*kmsg.JoinGroupResponse)
	classic.code(joined.ErrorCode, kerr.InconsistentGroupProtocol)
	w = b.wireWorker()
	w.acquire("3#1")
	b.cli("dlq", "redrive", shareGroup, "--only-this-group")
	w.acquire("4#1")
}

func TestShareGroup_AConfirmedAcknowledgementSurvivesAKill(t *testing.T) {
	b := startJobs(t)
	w := b.wireWorker()
	b.cli(append([]string{"pub", shareTopic}, slices.Repeat([]string{"job"}, 4100)...)...)
	w.acquireAny(4096, 1<<20)
	w.equal(len(w.fetchOnce(10, 1<<20)), 0) // that is the most that a member holds
	w.acknowledge(nil, 0, slices.Repeat([]kgo.AckStatus{kgo.AckAccept}, 4096)...)
	b.Kill()
	b.Start().AwaitFeatures()
	w = b.wireWorker()
	var first []string
	for len(first) == 0 {
		first = w.fetchOnce(10, 1) // one record may exceed the bytes, and the others go back unharmed
	}
	w.equal(first, []string{"4096#1"})
	w.acquire("4097#1", "4098#1", "4099#1")
}

func TestShareGroup_AWorkerThatStopsKeepsNothingThatWasReadAhead(t *testing.T) {
	const batch, taken, all = 64, 40 * 64, 45 * 64
	b := startJobs(t)
	fast, other := b.wireWorker(), b.wireWorker()
	b.cli(append([]string{"pub", shareTopic}, slices.Repeat([]string{"job"}, all)...)...)
	var got, want []string
	for len(got) < taken {
		for _, r := range fast.acquireRanges(batch, 1<<20) {
			ones := describeAcquired(r)
			got = append(got, ones...)
			fast.acknowledge(nil, r.FirstOffset, slices.Repeat([]kgo.AckStatus{kgo.AckAccept}, len(ones))...)
		}
	}
	got = append(got, other.acquireAny(all-len(got), 1<<20)...)
	for offset := range all {
		want = append(want, fmt.Sprint(offset, "#1"))
	}
	slices.Sort(got)
	slices.Sort(want)
	other.equal(got, want)
}

func TestShareGroup_AnAcknowledgementDoesNotUndoAReset(t *testing.T) {
	b := startJobs(t)
	w := b.wireWorker()
	b.cli("pub", shareTopic, "done", "held")
	w.acquire("0#1", "1#1")
	w.acknowledge(nil, 0, kgo.AckAccept)
	b.cli("groups", "reset", shareGroup, "--topic", shareTopic, "--to", "earliest", "--force")
	w.acknowledge(kerr.InvalidRecordState, 1, kgo.AckAccept)
	w.acquire("0#1", "1#1")
	b.cli("topics", "purge", shareTopic, "--yes")
	b.cli("pub", shareTopic, "new")
	w.acquire("2#1")
}

func TestShareGroup_RefusesWhatIsNotAWorkQueue(t *testing.T) {
	t.Parallel()
	ctx, f := site.Context(t), site.Start(t, site.Options{Kafka: true})
	_, err := f.Routes().Spread(ctx, "spread", 2)
	check(t, err)
	runCLI(ctx, t, f.Broker(), "topics", "create", shareTopic)
	runCLI(ctx, t, f.Broker(), "groups", "create", shareGroup, "--topic", shareTopic)
	w := dial(ctx, t, f.KafkaAddrs())
	w.code(w.shareBeat("m", 0, "spread").ErrorCode, kerr.InvalidTopicException)
	w.code(w.shareBeat("m", 0, shareTopic).ErrorCode, kerr.GroupIDNotFound)
	w.equal(len(w.list(4)), 0)
	w.configureGroup("share.isolation.level", "read_uncommitted", kerr.InvalidConfig)
	w.configureGroup("errors.deadletterqueue.topic.name", "dead", kerr.InvalidConfig)
}
