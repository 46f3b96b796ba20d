package rocketmq

import (
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness/sickdisk"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// The calls of the HTTP API and of the RocketMQ listener end while the node's disk still hangs. The test only logs how
// long they took.
func TestHungDisk_EveryGatewayCallEnds(t *testing.T) {
	t.Parallel()
	f := site.Prepare(t, site.Options{RocketMQ: true, Kafka: true, Config: site.Config{"event_loops": 1}})
	disk := sickdisk.Mount(t, 1<<30)
	n := f.Nodes[0]
	n.LogPath, n.DataDir = n.DataDir+".log", filepath.Join(disk.Dir(), n.Name)
	f.Start()
	defer func() {
		check(t, disk.Heal())
		f.AwaitHealthy(0)
		f.Stop(0)
	}()
	native(t, f.Addrs(), "", "jobs")
	admin, p := f.Broker().AdminAddr, dial(t, n.RocketMQAddr, "")
	p.send("held")
	receipt := holdOverHTTP(t, admin)

	var calls sync.WaitGroup
	call := func(name string, do func() (any, error)) {
		calls.Go(func() {
			began := time.Now()
			result, err := do()
			t.Logf("%s ended after %v: %v", name, time.Since(began).Round(time.Second), result)
			if err != nil {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
	overHTTP := func(request, body string) {
		method, path, _ := strings.Cut(request, " ")
		call(request, func() (any, error) {
			r, _ := http.NewRequestWithContext(p.ctx, method, "http://"+admin+path, strings.NewReader(body))
			r.Header.Set("Content-Type", "application/json")
			resp, err := http.DefaultClient.Do(r)
			if err != nil {
				return nil, err
			}
			return resp.Status, resp.Body.Close()
		})
	}
	const jobs, message = "/api/v1/topics/jobs", `{"messages":[{"value":"x"}]}`
	time.Sleep(time.Second) // after a pause the event loop itself makes the next write
	check(t, disk.Hang())
	overHTTP("POST "+jobs+"/messages", message)
	await.True(t, "a write hangs", func() bool { stats, _ := disk.Stats(); return stats.Held > 0 })
	for _, r := range [][2]string{
		{"POST " + jobs + "/messages", message},
		{"GET " + jobs + "/partitions/0/messages"},
		{"PUT /api/v1/topics/other", "{}"},
		{"POST " + jobs + "/groups/workers/ack", receipt},
		{"POST " + jobs + "/groups/others/receive?wait_ms=100"},
		{"POST /api/v1/dead-letters/workers/redrive?dry_run=true"},
		{"DELETE /api/v1/kafka-groups/g"},
		{"GET /api/v1/cluster"}, {"GET /api/v1/groups"}, {"GET /metrics"}, {"GET /healthz"},
	} {
		overHTTP(r[0], r[1])
	}
	for _, m := range []*pb.Message{p.message("plain"), p.message("prepared", transactional)} {
		call(fmt.Sprintf("SendMessage of %q", m.Body), func() (any, error) {
			r, err := p.SendMessage(p.ctx, &pb.SendMessageRequest{Messages: []*pb.Message{m}})
			return r.GetStatus(), err
		})
	}
	call("QueryRoute", func() (any, error) {
		r, err := p.QueryRoute(p.ctx, &pb.QueryRouteRequest{Topic: named("other"), Endpoints: endpoints})
		return r.GetStatus(), err
	})
	call("ReceiveMessage", func() (any, error) {
		status, _, err := p.tryPoll(p.receiveRequest(1))
		return status, err
	})
	calls.Wait()
}
