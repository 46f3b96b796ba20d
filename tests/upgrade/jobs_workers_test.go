package upgrade

import (
	"bufio"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"os/exec"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// runningJob is the value of the job that a jobWorker takes.
const runningJob = "running"

// A jobWorker takes the next job of a queue, which must be runningJob, and returns what acknowledges it.
type jobWorker func(q jobQueue) (finish func())

func goWorker(q jobQueue) func() {
	k, err := q.dial().NewConsumer(bounded(q.t), q.name, q.name, client.ConsumerOptions{})
	check(q.t, err)
	job := make([]*client.Message, 1)
	_, err = k.Receive(bounded(q.t), job)
	check(q.t, err)
	q.wantRunningJob(string(job[0].Value))
	return func() { check(q.t, job[0].AckSync(bounded(q.t))) }
}

func releasedWorker(v *version) jobWorker {
	return func(q jobQueue) func() {
		cmd := exec.CommandContext(q.t.Context(), v.clientProgram(q.t, "worker"), q.Addrs(), q.name, q.name)
		var stderr strings.Builder
		cmd.Stderr = &stderr
		stdin, err := cmd.StdinPipe()
		check(q.t, err)
		stdout, err := cmd.StdoutPipe()
		check(q.t, err)
		check(q.t, cmd.Start())
		q.t.Cleanup(func() { cmd.Wait() })
		value, err := bufio.NewReader(stdout).ReadString('\n')
		check(q.t, err)
		q.wantRunningJob(strings.TrimSpace(value))
		return func() {
			stdin.Close()
			if err := cmd.Wait(); err != nil {
				q.t.Fatalf("the worker of %s: %v\n%s", v.name, err, &stderr)
			}
		}
	}
}

func httpWorker(q jobQueue) func() {
	value, receipt := q.takeOverHTTP()
	q.wantRunningJob(value)
	return func() { q.settle("ack", receipt) }
}

func rocketMQWorker(q jobQueue) func() {
	call := func(call rocketCall, receipt string) string {
		conn, err := grpc.NewClient("passthrough:///"+q.Nodes[0].RocketMQAddr,
			grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy())
		check(q.t, err)
		defer conn.Close()
		call.request = strings.NewReplacer("orders", q.name, "billing", q.name).Replace(call.request)
		response := (&rocketClient{deployment: q.deployment, receipt: receipt}).call(conn, call)
		if !strings.Contains(response, `"OK"`) {
			q.t.Fatalf("%s: got %s", call.method, response)
		}
		return response
	}
	received := call(rocketReceive("OK", "TAG"), "")
	if !strings.Contains(received, base64.StdEncoding.EncodeToString([]byte(runningJob))) {
		q.t.Fatalf("the worker got %s, want the job %q", received, runningJob)
	}
	return func() { call(rocketCall{"AckMessage", "OK", rocketAck}, receiptHandle.FindStringSubmatch(received)[1]) }
}

func (q jobQueue) wantRunningJob(value string) {
	q.t.Helper()
	if value != runningJob {
		q.t.Fatalf("the worker of %s got the job %q, want %q", q.name, value, runningJob)
	}
}

// takeOverHTTP receives a job through node 0, which need not stay the leader.
func (q jobQueue) takeOverHTTP() (value, receipt string) {
	q.t.Helper()
	var got struct {
		Messages []struct{ Value, Receipt string }
	}
	await.True(q.t, "a job of "+q.name+" is delivered", func() bool {
		status, body := q.callAPIAt(0, "POST "+q.route()+"/receive?wait_ms=5000&lease_ms=3600000")
		return status == http.StatusOK && json.Unmarshal([]byte(body), &got) == nil && len(got.Messages) > 0
	})
	return got.Messages[0].Value, got.Messages[0].Receipt
}

func (q jobQueue) settle(action, receipt string) {
	q.t.Helper()
	status, body := q.callAPIAt(0, fmt.Sprintf(`POST %s/%s {"receipts":[%q]}`, q.route(), action, receipt))
	if status != http.StatusOK {
		q.t.Fatalf("%s in %s: status %d: %s", action, q.name, status, body)
	}
}
