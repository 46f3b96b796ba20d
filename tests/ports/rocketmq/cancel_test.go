package rocketmq

import (
	"crypto/rand"
	"errors"
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// takeOverKafka acquires one record. It sends the requests itself, because a consumer would keep fetching.
func takeOverKafka(q *restartedQueue) func() {
	k, err := kgo.NewClient(kgo.SeedBrokers(q.Nodes[q.Leader()].KafkaAddr))
	check(q.t, err)
	q.t.Cleanup(k.Close)
	ctx, leader := site.Context(q.t), k.SeedBrokers()[0]
	join := kmsg.ShareGroupHeartbeatRequest{
		GroupID: "workers", MemberID: rand.Text(), SubscribedTopicNames: []string{"jobs"},
	}
	joined, err := join.RequestWith(ctx, leader)
	check(q.t, err)
	fetch := kmsg.ShareFetchRequest{
		GroupID: &join.GroupID, MemberID: &join.MemberID, MaxWaitMillis: 1000, MaxRecords: 1, MaxBytes: 1 << 20,
		Topics: []kmsg.ShareFetchRequestTopic{{
			TopicID:    joined.Assignment.TopicPartitions[0].TopicID,
			Partitions: []kmsg.ShareFetchRequestTopicPartition{{Partition: 0}, {Partition: 1}},
		}},
	}
	await.Until(q.t, "a record is acquired", func() error {
		resp, err := fetch.RequestWith(ctx, leader)
		check(q.t, err)
		fetch.ShareSessionEpoch++
		if len(resp.Topics) == 0 || len(resp.Topics[0].Partitions[0].AcquiredRecords) == 0 {
			return fmt.Errorf("got %+v", resp)
		}
		return nil
	})
	return k.Close
}

func TestCancel_IsRefusedForEveryKindOfWorkerAfterAPlannedChange(t *testing.T) {
	t.Parallel()
	restart := func(f *site.Fixture) {
		leader := f.Leader()
		f.Stop(leader)
		f.Launch(leader)
	}
	transfer := func(f *site.Fixture) { f.Transfer((f.Leader() + 1) % 3) }
	const queue, partitioned = `{"shared":true}`, `{}`
	const resuming = 3 // the first workers keep their leases
	all := []jobTaker{
		takeInGo, takeInShell, takeInNode, takeOverHTTP, takeOverRocketMQ(false), takeOverRocketMQ(true), takeOverKafka,
	}
	for name, c := range map[string]struct {
		nodes    int
		change   func(*site.Fixture)
		settings string
		workers  []jobTaker
	}{
		"restart":               {1, restart, queue, all},
		"restart of a leader":   {3, restart, queue, all},
		"transfer":              {3, transfer, queue, all},
		"restart, partitioned":  {1, restart, partitioned, []jobTaker{takeOverHTTP}},
		"transfer, partitioned": {3, transfer, partitioned, []jobTaker{takeOverHTTP}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			config := site.Config{"delivery_lease_ms": 3_600_000}
			f := site.Start(t, site.Options{Nodes: c.nodes, Kafka: true, RocketMQ: true, WebSocket: true, Config: config})
			f.AwaitFeatures()
			leader := f.Nodes[f.Leader()]
			declareGroup(t, native(t, f.Addrs(), "", "jobs"), "jobs", "workers", c.settings)
			publish := func() {
				post(t, leader.Daemon().AdminAddr, "", "jobs/messages", `{"partition":0,"messages":[{"value":"first"}]}`)
			}
			var finishers []func()
			for _, take := range c.workers {
				publish()
				finishers = append(finishers, take(&restartedQueue{f, t, leader, leader}))
			}
			f.AwaitHealthy()
			c.change(f)
			f.AwaitHealthy()

			app := site.Dial(t, f.Addrs())
			for i := range c.workers {
				_, err := app.Cancel(site.Context(t), "jobs", client.CancelTarget{Sequence: uint64(i + 1)})
				if !errors.Is(err, client.ErrMessageInFlight) {
					t.Errorf("cancelling the job of worker %d: %v", i, err)
				}
			}
			if c.settings == queue {
				for _, finish := range finishers[:resuming] {
					finish()
				}
			}
			holdOverHTTP(t, leader.Daemon().AdminAddr) // a job whose lease was not resumed does not wait for an hour
		})
	}
}
