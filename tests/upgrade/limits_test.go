package upgrade

import (
	"encoding/json"
	"fmt"
	"strings"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

const (
	// At one job a minute, limitedJobs last longer than any wait of a test.
	limitedJobs = 8
	maxInFlight = 2
)

// limitedQueues is a topic with two work queues that have not started. One limits its jobs in flight, and the other
// its rate.
type limitedQueues struct{ topic, capped, paced string }

func writeLimitedQueues(d *deployment, prefix string) state {
	s := &limitedQueues{prefix + "-limited", prefix + "-capped", prefix + "-paced"}
	publishJobs(d, s.topic, limitedJobs)
	createQueue(d, s.topic, s.capped, fmt.Sprint(`"max_in_flight":`, maxInFlight))
	createQueue(d, s.topic, s.paced, `"max_rate_per_minute":1`)
	return s
}

// publishJobs creates a topic with one partition and this many messages.
func publishJobs(d *deployment, topic string, count int) {
	d.wantAPI("PUT /topics/" + topic + ` {"partitions":1}`)
	jobs := strings.Repeat(`,{"value":"job"}`, count)[1:]
	d.wantAPI("POST /topics/" + topic + `/messages {"messages":[` + jobs + "]}")
}

// createQueue creates a work queue whose leases outlast a test. settings has further fields of a JSON object.
func createQueue(d *deployment, topic, group, settings string) {
	d.wantAPI(fmt.Sprintf(`PUT /topics/%s/groups/%s {"settings":{"shared":true,"lease_ms":300000,%s}}`,
		topic, group, settings))
}

func (s *limitedQueues) verify(d *deployment) {
	if got := d.queueStats(s.topic, s.capped).Settings; got != (queueLimits{MaxInFlight: maxInFlight}) {
		d.t.Errorf("queue %s has the limits %+v, want only %d jobs in flight", s.capped, got, maxInFlight)
	}
	if got := d.queueStats(s.topic, s.paced).Settings; got != (queueLimits{MaxRate: 1}) {
		d.t.Errorf("queue %s has the limits %+v, want only one job a minute", s.paced, got)
	}
}

// finish gives each queue a worker that asks for all jobs at once.
func (s *limitedQueues) finish(d *deployment) {
	t, c := d.t, d.dial()
	defer c.Close()
	join := func(group string) *client.Consumer {
		k, err := c.NewConsumer(bounded(t), s.topic, group, client.ConsumerOptions{SharedCreditCount: limitedJobs})
		check(t, err)
		return k
	}
	join(s.paced).Messages() // a worker asks for jobs only once something receives them
	d.awaitLimit(s.topic, s.paced, "max_rate_per_minute", limitedJobs-1)

	k := join(s.capped)
	var running []*client.Message
	for range maxInFlight {
		running = append(running, site.Receive(t, k))
	}
	d.awaitLimit(s.topic, s.capped, "max_in_flight", maxInFlight)
	check(t, running[0].AckSync(bounded(t)))
	site.Receive(t, k)
	d.awaitLimit(s.topic, s.capped, "max_in_flight", maxInFlight)
}

// queueStats is what the admin server says of a work queue.
type queueStats struct {
	InFlight  int       `json:"in_flight"`
	LimitedBy string    `json:"limited_by"`
	OldestDue *struct{} `json:"oldest_due"`
	Settings  queueLimits
}

type queueLimits struct {
	MaxInFlight int `json:"max_in_flight"`
	MaxRate     int `json:"max_rate_per_minute"`
}

func (d *deployment) queueStats(topic, group string) queueStats {
	d.t.Helper()
	var stats struct{ Groups []queueStats }
	check(d.t, json.Unmarshal([]byte(d.get("/stats?topic="+topic+"&group="+group)), &stats))
	if len(stats.Groups) != 1 {
		d.t.Fatalf("topic %s has %d groups named %s", topic, len(stats.Groups), group)
	}
	return stats.Groups[0]
}

// awaitLimit waits until a limit holds back a queue's jobs. It fails at once if more than most of them are in flight.
func (d *deployment) awaitLimit(topic, group, limit string, most int) {
	d.t.Helper()
	await.Until(d.t, limit+" holds back the jobs of "+group, func() error {
		switch q := d.queueStats(topic, group); {
		case q.InFlight > most:
			return await.Permanent(fmt.Errorf("%d jobs are in flight, want at most %d", q.InFlight, most))
		case q.LimitedBy != limit:
			return fmt.Errorf("got %+v", q)
		}
		return nil
	})
}

// seedRunningJob creates topic texts and work queue texters, which has one running job and holds back another.
func seedRunningJob(d *deployment) {
	publishJobs(d, "texts", 2)
	createQueue(d, "texts", "texters", `"max_in_flight":1,"max_rate_per_minute":6000`)
	k, err := d.dial().NewConsumer(bounded(d.t), "texts", "texters", client.ConsumerOptions{SharedCreditCount: 2})
	check(d.t, err)
	site.Receive(d.t, k)
	d.awaitLimit("texts", "texters", "max_in_flight", 1)
}

// awaitOldestJob waits until the broker has sampled the job of seedRunningJob.
func awaitOldestJob(d *deployment) {
	await.True(d.t, "the queue has an oldest job", func() bool {
		return d.queueStats("texts", "texters").OldestDue != nil
	})
}
