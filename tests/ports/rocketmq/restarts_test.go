package rocketmq

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// restartedQueue has the work queue "workers" on the topic "jobs", with order per key.
type restartedQueue struct {
	*site.Fixture
	t *testing.T
	// Gateway workers get their jobs from the node issuer, and settle them through settler.
	issuer, settler *site.Node
}

// A jobTaker starts a worker that takes one job, and returns what finishes that job.
type jobTaker func(q *restartedQueue) (finish func())

func takeInGo(q *restartedQueue) func() {
	worker, err := site.Dial(q.t, q.Addrs()).NewConsumer(site.Context(q.t), "jobs", "workers", client.ConsumerOptions{})
	check(q.t, err)
	job := make([]*client.Message, 1)
	_, err = worker.Receive(site.Context(q.t), job)
	check(q.t, err)
	return func() { check(q.t, job[0].AckSync(site.Context(q.t))) }
}

// takeInGoAndClose is a worker that was told to stop, and waits for its last handler.
func takeInGoAndClose(q *restartedQueue) func() {
	ctx := q.t.Context()
	worker, err := site.Dial(q.t, q.Addrs()).NewConsumer(ctx, "jobs", "workers", client.ConsumerOptions{})
	check(q.t, err)
	running, finish := context.WithCancel(ctx)
	started, closed := make(chan struct{}), make(chan error, 1)
	go worker.Run(ctx, func(context.Context, *client.Message) error {
		close(started)
		<-running.Done()
		return nil
	})
	<-started
	go func() { closed <- worker.Close(ctx) }()
	return func() {
		finish()
		<-closed // the key's next job shows that the ACK has arrived
	}
}

func takeInShell(q *restartedQueue) func() {
	dir := q.t.TempDir()
	script := fmt.Sprintf(`cd %q; cat >>started; while [ -e started -a ! -e finish ]; do sleep 0.1; done`, dir)
	return q.takeInProcess(dir, exec.Command(site.Program(q.t, "mortarmq"), "sub", "jobs", "--group", "workers",
		"--exec", script, "--count", "1", "--timeout", "10m", "--server", q.Addrs()))
}

func takeInNode(q *restartedQueue) func() {
	args := []string{q.t.TempDir()}
	for _, n := range q.Nodes {
		args = append(args, "ws://"+n.WebSocketAddr)
	}
	cmd, err := harness.JavaScript(q.t.Context(), filepath.Join("testdata", "onejob.mjs"), args...)
	if errors.Is(err, exec.ErrNotFound) {
		q.t.Skip("Node.js is not installed")
	}
	check(q.t, err)
	return q.takeInProcess(args[0], cmd)
}

// takeInProcess runs a worker that adds its jobs to the file "started" in dir, and then waits for the file "finish".
func (q *restartedQueue) takeInProcess(dir string, cmd *exec.Cmd) func() {
	p, err := site.StartProcess(cmd, filepath.Join(dir, "log"))
	check(q.t, err)
	p.EndWith(q.t)
	started := func() string {
		text, _ := os.ReadFile(filepath.Join(dir, "started")) // it is missing until the job starts
		return string(text)
	}
	await.Equal(q.t, "the job starts", "first", started)
	return func() {
		p.Dismiss()
		check(q.t, os.WriteFile(filepath.Join(dir, "finish"), nil, 0o600))
		await.True(q.t, "the worker exits", func() bool { return !p.Running() })
		if got := started(); got != "first" {
			q.t.Errorf("%s ran %q", cmd.Path, got)
		}
	}
}

func takeOverHTTP(q *restartedQueue) func() {
	receipts := holdOverHTTP(q.t, q.issuer.Daemon().AdminAddr)
	return func() { wantPost(q.t, http.StatusOK, q.settler.Daemon().AdminAddr, "", "ack", receipts) }
}

func takeOverRocketMQ(push bool) jobTaker {
	return func(q *restartedQueue) func() {
		p := dial(q.t, q.issuer.RocketMQAddr, "")
		p.push = push
		job := p.expect("first", 1)
		return func() { want(q.t, dial(q.t, q.settler.RocketMQAddr, "").ack(job), pb.Code_OK) }
	}
}

// awaitResumed waits until members hold n jobs. The jobs of a gateway that has stopped belong to none.
func (q *restartedQueue) awaitResumed(n int) {
	c, opts := site.Dial(q.t, q.Addrs()), client.TraceOptions{Group: "workers"}
	await.Equal(q.t, "the workers have resumed their leases", n, func() (held int) {
		for partition := range uint16(2) {
			for sequence := uint64(1); ; sequence++ {
				trace, err := c.Trace(q.t.Context(), "jobs", partition, sequence, opts)
				if err != nil { // as at the partition's end
					break
				}
				if trace.Groups[0].Member != 0 {
					held++
				}
			}
		}
		return held
	})
}

func wantPost(t *testing.T, status int, addr, token, action, body string) {
	t.Helper()
	if r := post(t, addr, token, "jobs/groups/workers/"+action, body); r.status != status {
		t.Fatalf("%s: got %+v, want status %d", action, r, status)
	}
}

func TestRestart_RunningJobsKeepTheirKeysInEveryKindOfWorker(t *testing.T) {
	t.Parallel()
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			config := site.Config{"delivery_lease_ms": 3_600_000, "shards": 2}
			f := site.Start(t, site.Options{Nodes: nodes, RocketMQ: true, WebSocket: true, Config: config})
			f.AwaitFeatures()
			first := (f.Leader() + 1) % nodes // the leader is last
			q := &restartedQueue{f, t, f.Nodes[first], f.Nodes[(first+1)%nodes]}
			declareGroup(t, native(t, f.Addrs(), "", "jobs"), "jobs", "workers", `{"shared":true,"ordered":true}`)
			rival := func() *peer { return dial(t, q.settler.RocketMQAddr, "") }

			var finishers []func()
			for i, take := range []jobTaker{
				takeInGo, takeInGoAndClose, takeInShell, takeInNode, takeOverHTTP,
				takeOverRocketMQ(false), takeOverRocketMQ(true),
			} {
				p := rival()
				p.send("first", inGroup(fmt.Sprint(i)))
				p.send(fmt.Sprint("second of worker ", i), inGroup(fmt.Sprint(i)))
				finishers = append(finishers, take(q))
			}
			for i := range max(nodes, 2) {
				f.AwaitHealthy()
				f.Stop((first + i) % nodes)
				f.Launch((first + i) % nodes)
				f.AwaitHealthy()
				p := rival()
				p.send("other", inGroup("other"))
				want(t, p.ack(p.expect("other", 1)), pb.Code_OK)
				p.expectNothing()
				q.awaitResumed(4)
			}
			for i, finish := range finishers {
				finish()
				p := rival()
				want(t, p.ack(p.expect(fmt.Sprint("second of worker ", i), 1)), pb.Code_OK)
			}
		})
	}
}

func TestRestart_OnlyItsOwnerSettlesAReceipt(t *testing.T) {
	b, _ := startWithUsers(t)
	const settings = `{"shared":true,"ordered":true}`
	declareGroup(t, native(t, b.Addrs(), "root", "jobs"), "jobs", "workers", settings)
	p := dial(t, b.addr, "root")
	jobs, receipts := map[string]*pb.Message{}, map[string]string{}
	for _, key := range []string{"expires", "fails", "is rejected"} {
		p.send(key, inGroup(key))
		jobs[key] = p.expect(key, 1)
	}
	p.send("after the rejected one", inGroup("is rejected"))
	for _, key := range []string{"expires over HTTP", "fails over HTTP"} {
		p.send(key, inGroup(key))
		r := post(t, b.Broker().AdminAddr, "root", "jobs/groups/workers/receive?wait_ms=30000&lease_ms=3600000", "")
		receipts[key] = fmt.Sprintf(`{"receipts":[%q]}`, r.Messages[0].Receipt)
	}
	b.Stop(0)
	b.Start()

	p, addr := dial(t, b.addr, "root"), b.Broker().AdminAddr
	want(t, dial(t, b.addr, "consumer").ack(jobs["fails"]), pb.Code_INVALID_RECEIPT_HANDLE)
	wantPost(t, http.StatusConflict, addr, "consumer", "ack", receipts["fails over HTTP"])
	wantPost(t, http.StatusConflict, addr, "root", "ack", `{"receipts":["","-","A-0-1","A-1-1","A-9-1","A-0-0"]}`)
	p.expectNothing()

	want(t, p.hide(jobs["expires"], time.Millisecond), pb.Code_OK)
	p.expect("expires", 1)
	want(t, p.ack(jobs["expires"]), pb.Code_INVALID_RECEIPT_HANDLE)
	want(t, p.hide(jobs["fails"], 0), pb.Code_OK)
	p.expect("fails", 2)
	want(t, p.forward(jobs["is rejected"]), pb.Code_OK)
	p.expect("after the rejected one", 1)

	wantPost(t, http.StatusOK, addr, "root", "extend?lease_ms=100", receipts["expires over HTTP"])
	p.expect("expires over HTTP", 1)
	wantPost(t, http.StatusOK, addr, "root", "nack?delay_ms=1", receipts["fails over HTTP"])
	p.expect("fails over HTTP", 2)
	wantPost(t, http.StatusConflict, addr, "root", "ack", receipts["fails over HTTP"])
}

func TestRestart_AWorkerThatNeverReturnsLosesItsKeyButNoAttempt(t *testing.T) {
	b := start(t, map[string]any{"delivery_lease_ms": 3000})
	declareGroup(t, native(t, b.Addrs(), "", "jobs"), "jobs", "workers", `{"shared":true,"ordered":true}`)
	p := dial(t, b.addr, "").pushing()
	p.send("job", inGroup("key"))
	p.expect("job", 1) // its invisible duration is three hours
	b.Stop(0)
	b.Start()
	dial(t, b.addr, "").expect("job", 1)
}
