package rocketmq

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// limitedService is what the jobs of a limited queue call. Its checks hold however slow the machine is.
type limitedService struct {
	t                     *testing.T
	maxRunning, perSecond int
	jobTime               time.Duration
	// opened precedes the queue's creation, when its token bucket is empty.
	opened time.Time

	mu               sync.Mutex
	running, started int
	byProtocol       map[string]int
}

// run does the jobs of one response, which are given by their attempts.
func (s *limitedService) run(protocol string, attempts []int) {
	s.mu.Lock()
	s.running += len(attempts)
	s.started += len(attempts)
	s.byProtocol[protocol] += len(attempts)
	elapsed := time.Since(s.opened)
	if s.running > s.maxRunning || float64(s.started) > elapsed.Seconds()*float64(s.perSecond) {
		s.t.Errorf("%s: %d jobs are running, and %d have started in %v", protocol, s.running, s.started, elapsed)
	}
	s.mu.Unlock()
	for _, attempt := range attempts {
		if attempt != 1 {
			s.t.Errorf("%s: a job is on attempt %d", protocol, attempt)
		}
	}
	time.Sleep(s.jobTime)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running -= len(attempts)
}

// workerStep receives up to batchSize jobs, passes their attempts to run, and acknowledges them.
type workerStep func(ctx context.Context, run func(attempts []int))

const batchSize = 8

func httpWorker(t *testing.T, addr string) workerStep {
	return func(_ context.Context, run func([]int)) {
		var attempts []int
		var receipts []string
		receive := fmt.Sprint("jobs/groups/workers/receive?wait_ms=200&lease_ms=600000&max=", batchSize)
		for _, m := range post(t, addr, "", receive, "").Messages {
			attempts, receipts = append(attempts, m.Attempt), append(receipts, `"`+m.Receipt+`"`)
		}
		run(attempts)
		r := post(t, addr, "", "jobs/groups/workers/ack", `{"receipts":[`+strings.Join(receipts, ",")+`]}`)
		if r.status != http.StatusOK {
			t.Errorf("the ack got %+v", r)
		}
	}
}

func rocketMQWorker(p *peer) workerStep {
	return func(_ context.Context, run func([]int)) {
		var attempts []int
		_, messages := p.poll(p.receiveRequest(batchSize))
		for _, m := range messages {
			attempts = append(attempts, int(m.SystemProperties.GetDeliveryAttempt()))
		}
		if len(messages) > 0 {
			run(attempts)
			want(p.t, p.ack(messages...), pb.Code_OK)
		}
	}
}

func kafkaWorker(t *testing.T, addr string) workerStep {
	k, err := kgo.NewClient(kgo.SeedBrokers(addr), kgo.ShareGroup("workers"), kgo.ConsumeTopics("jobs"),
		kgo.ShareMaxRecords(batchSize), kgo.FetchMaxWait(200*time.Millisecond))
	check(t, err)
	t.Cleanup(k.Close)
	return func(ctx context.Context, run func([]int)) {
		var attempts []int
		for r := range k.PollFetches(ctx).RecordsAll() { // it accepts the records of the previous poll
			attempts = append(attempts, int(r.DeliveryCount()))
		}
		run(attempts)
	}
}

func nativeWorker(t *testing.T, c *client.Client) workerStep {
	k, err := c.NewConsumer(site.Context(t), "jobs", "workers", client.ConsumerOptions{SharedCreditCount: batchSize})
	check(t, err)
	return func(ctx context.Context, run func([]int)) {
		var attempts []int
		messages := make([]*client.Message, batchSize)
		n, _ := k.Receive(ctx, messages) // after an error, this worker misses its share of the jobs
		for _, m := range messages[:n] {
			attempts = append(attempts, int(m.Attempt))
		}
		run(attempts)
		for _, m := range messages[:n] {
			check(t, m.Ack())
		}
	}
}

func publishJobs(t *testing.T, addr string, n int) {
	t.Helper()
	r := post(t, addr, "", "jobs/messages", `{"messages":[`+strings.Repeat(`,{"value":"job"}`, n)[1:]+`]}`)
	if r.status != http.StatusOK {
		t.Fatalf("the publish got %+v", r)
	}
}

func TestLimits_HoldForTheWorkersOfAllProtocolsTogether(t *testing.T) {
	t.Parallel()
	for name, jobTime := range map[string]time.Duration{"at the rate": 0, "at the slots": 100 * time.Millisecond} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			shareLimitedQueue(t, &limitedService{t: t, maxRunning: 3, perSecond: 50, jobTime: jobTime})
		})
	}
}

func shareLimitedQueue(t *testing.T, s *limitedService) {
	b := startWith(t, site.Options{Kafka: true})
	c := native(t, b.Addrs(), "", "jobs")
	for range 10 {
		publishJobs(t, b.AdminAddrs(), 1000)
	}
	s.opened, s.byProtocol = time.Now(), map[string]int{}
	declareGroup(t, c, "jobs", "workers",
		fmt.Sprintf(`{"shared":true,"max_in_flight":%d,"max_rate_per_minute":%d}`, s.maxRunning, 60*s.perSecond))
	workers := map[string]workerStep{
		"HTTP": httpWorker(t, b.AdminAddrs()), "RocketMQ": rocketMQWorker(dial(t, b.addr, "")),
		"Kafka": kafkaWorker(t, b.Nodes[0].KafkaAddr), "Go": nativeWorker(t, c),
	}
	var working sync.WaitGroup
	defer working.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	for protocol, step := range workers {
		working.Go(func() {
			for ctx.Err() == nil {
				step(ctx, func(attempts []int) { s.run(protocol, attempts) })
			}
		})
	}
	await.Until(t, "each protocol has done 10 jobs", func() error {
		s.mu.Lock()
		defer s.mu.Unlock()
		for protocol := range workers {
			if s.byProtocol[protocol] < 10 {
				return fmt.Errorf("they have done %v", s.byProtocol)
			}
		}
		t.Log(s.byProtocol, "in", time.Since(s.opened))
		return nil
	})
}

func TestLimits_AnIdleGatewayHoldsNoSlot(t *testing.T) {
	b := start(t, nil)
	declareGroup(t, native(t, b.Addrs(), "", "jobs"), "jobs", "workers", `{"shared":true,"max_in_flight":2}`)
	publishJobs(t, b.AdminAddrs(), 10)
	holdOverHTTP(t, b.AdminAddrs()) // its receipt keeps the HTTP gateway in the group
	p := dial(t, b.addr, "")
	for range 3 {
		m := p.expect("job", 1)
		p.expectNothing()
		want(t, p.ack(m), pb.Code_OK)
		post(t, b.AdminAddrs(), "", "jobs/groups/workers/ack", holdOverHTTP(t, b.AdminAddrs()))
	}
}
