package admin

import (
	"fmt"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

const (
	timedPublishes  = "mortarmq_publish_latency_seconds_count"
	timedDeliveries = "mortarmq_delivery_latency_seconds_count"
)

func TestLatency_CoversListenersAndShards(t *testing.T) {
	t.Parallel()
	f := site.Start(t, site.Options{Kafka: true, Config: site.Config{"shards": 2}})
	f.AwaitFeatures()
	r := dial(t, f.Addrs())
	r.createTopic("t", 2)
	want := func(n float64, name string, labels ...string) {
		t.Helper()
		await.Equal(t, fmt.Sprint(name, labels), n, func() float64 { return f.Metrics(0).Sum(name, labels...) })
	}
	r.publish("t", 0, "a")
	r.publish("t", 1, "b")
	want(1, timedPublishes, `shard="0"`)
	want(1, timedPublishes, `shard="1"`)

	url := "http://" + f.AdminAddrs() + "/api/v1/topics/t/messages"
	resp, err := http.Post(url, "application/json", strings.NewReader(`{"messages":[{"value":"v"}]}`))
	r.ok(err)
	r.ok(resp.Body.Close())
	r.equal("HTTP status", resp.StatusCode, http.StatusOK)
	kafka, err := kgo.NewClient(kgo.SeedBrokers(f.KafkaAddrs()))
	r.ok(err)
	defer kafka.Close()
	r.ok(kafka.ProduceSync(r.ctx, &kgo.Record{Topic: "t", Value: []byte("v")}).FirstErr())
	want(4, timedPublishes)
	for _, stage := range []string{"queue", "flush", "quorum", "response"} {
		want(4, "mortarmq_publish_stage_seconds_count", `stage="`+stage+`"`)
	}

	k := r.join("t", "g")
	for range 4 {
		r.receive(k)
	}
	want(0, timedDeliveries) // a backlog
	await.True(t, "a delivery to a group is timed", func() bool {
		r.publish("t", 0, "c")
		r.receive(k)
		return f.Metrics(0).Sum(timedDeliveries) > 0
	})
	r.ok(k.Close(r.ctx))
	before := f.Metrics(0).Sum(timedDeliveries)
	kafka.AddConsumeTopics("t")
	go func() {
		for r.ctx.Err() == nil && !kafka.PollFetches(r.ctx).IsClientClosed() {
			continue
		}
	}()
	await.True(t, "a Kafka fetch is timed", func() bool {
		r.publish("t", 0, "d")
		return f.Metrics(0).Sum(timedDeliveries) > before
	})
}

func TestLatency_NamesASlowFollowerAndSurvivesAStepDown(t *testing.T) {
	t.Parallel()
	f := site.Start(t, site.Options{Nodes: 3})
	f.AwaitFeatures()
	r, leader := dial(t, f.Addrs()), f.Leader()
	slow := (leader + 1) % 3
	r.createTopic("t", 1)
	await.True(t, "the follower's acknowledgements are slow", func() bool {
		r.ok(f.Node(slow).Signal(syscall.SIGSTOP))
		r.publish("t", 0, "a")
		time.Sleep(300 * time.Millisecond)
		r.ok(f.Node(slow).Signal(syscall.SIGCONT))
		r.publish("t", 0, "b")
		return f.Metrics(leader).Above("mortarmq_replica_ack_seconds", "0.2048", fmt.Sprintf(`peer="%d"`, slow)) > 0
	})
	if m := f.Metrics(slow); m.Sum("mortarmq_journal_flush_seconds_count") == 0 || m.Sum(timedPublishes) != 0 {
		t.Error("a follower must time its flushes, and no publishes")
	}

	before := f.Metrics(leader).Sum(timedPublishes)
	f.AwaitHealthy()
	f.Transfer((leader + 2) % 3)
	f.Await(leader, "a follower", harness.Follows)
	if after := f.Metrics(leader).Sum(timedPublishes); before == 0 || after < before {
		t.Errorf("%v publishes were timed before the step-down, and %v after it", before, after)
	}
}
