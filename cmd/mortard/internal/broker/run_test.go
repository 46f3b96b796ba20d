package broker

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/cmd/internal/logqueue"
	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/cmd/mortard/internal/host"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/fixture"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// run serves with the given command line until ctx ends.
func run(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	inv, err := config.Parse(args, os.Environ(), stdout)
	if err != nil {
		return err
	}
	logs := logqueue.New(stderr)
	defer logs.Close("")
	return Serve(ctx, inv, stdout, logs)
}

// daemon is run on a goroutine.
type daemon struct {
	ready  ready
	stop   context.CancelFunc
	done   chan error
	stdout fixture.Buffer
	stderr fixture.Buffer
}

func startDaemon(t *testing.T, dir string, args ...string) *daemon {
	t.Helper()
	d := &daemon{done: make(chan error, 1)}
	file := filepath.Join(t.TempDir(), "ready")
	ctx, stop := context.WithCancel(context.Background())
	d.stop = stop
	args = append([]string{"--data-dir", dir, "--listen-client", "127.0.0.1:0", "--listen-admin", "127.0.0.1:0",
		"--journal-file-bytes", "4194304", "--ready-file", file}, args...)
	go func() { d.done <- run(ctx, args, &d.stdout, &d.stderr) }()
	await.Until(t, "the broker is ready", func() error {
		if text, err := os.ReadFile(file); err == nil {
			return await.Permanent(json.Unmarshal(text, &d.ready))
		}
		select {
		case err := <-d.done:
			t.Fatalf("run ended: %v\n%s", err, d.stderr.String())
		default:
		}
		return fmt.Errorf("no ready file; the log says:\n%s", d.stderr.String())
	})
	return d
}

func (d *daemon) end(t *testing.T) {
	t.Helper()
	d.stop()
	select {
	case err := <-d.done:
		if err != nil {
			t.Errorf("run: %v\n%s", err, d.stderr.String())
		}
	case <-time.After(await.Limit):
		t.Fatalf("run does not end:\n%s", d.stderr.String())
	}
}

func exchange(t *testing.T, conn net.Conn, request []byte, answerLen int) []byte {
	t.Helper()
	_ = conn.SetDeadline(time.Now().Add(await.Limit))
	if _, err := conn.Write(request); err != nil {
		t.Fatal(err)
	}
	answer := make([]byte, answerLen)
	if _, err := io.ReadFull(conn, answer); err != nil {
		t.Fatal(err)
	}
	return answer
}

func TestRun_ServesUntilItIsTold(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	for round := range 2 { // the second finds the data of the first
		d := startDaemon(t, dir)
		if line := d.stdout.String(); line != "mortard ready: client="+d.ready.Client+" admin="+d.ready.Admin+"\n" {
			t.Errorf("standard output is %q", line)
		}
		if d.ready.PID != os.Getpid() {
			t.Errorf("ready file: %+v", d.ready)
		}
		conn, err := net.Dial("tcp", d.ready.Client)
		if err != nil {
			t.Fatal(err)
		}
		hello := protocol.Connect{Version: protocol.WireVersion, Token: []byte("any")}
		declare := protocol.Declare{Topic: []byte("orders"), Partitions: 2}
		exchange(t, conn, hello.AppendFrame(nil), protocol.OKEmptyFrameLen)
		answer := exchange(t, conn, declare.AppendFrame(nil), protocol.DeclareResultFrameLen)
		var result protocol.DeclareResult
		if err := result.Decode(answer[protocol.OKEmptyFrameLen:]); err != nil {
			t.Fatalf("% x: %v", answer, err)
		}
		if result.Existed != (round == 1) {
			t.Errorf("round %d: %+v", round, result)
		}
		pub := protocol.Pub{TopicID: result.TopicID, Partition: 1, Value: []byte("hello")}
		exchange(t, conn, pub.AppendFrame(nil), protocol.PubResultFrameLen)
		for path, part := range map[string]string{
			"/healthz": `"state": "single node, serving"`, "/topics": `"orders"`, "/broker": `"connections": 1`, "/leader": `"nodes": 1`,
			"/stats?topic=orders": `"last_seq": ` + strconv.Itoa(round+1), "/metrics": "mortarmq_shard_rounds_total",
		} {
			if body := fetch(t, d, path); !strings.Contains(body, part) {
				t.Errorf("%s lacks %s:\n%s", path, part, body)
			}
		}
		_, err = host.LockDir(dir)
		if err == nil || !strings.Contains(err.Error(), "in use by process") {
			t.Errorf("the data directory is not locked: %v", err)
		}
		d.end(t)
		if _, err := conn.Read(make([]byte, 1)); err == nil {
			t.Error("the connection is still open")
		}
		_ = conn.Close()
	}
}

func fetch(t *testing.T, d *daemon, path string) string {
	t.Helper()
	resp, err := http.Get("http://" + d.ready.Admin + path)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = resp.Body.Close() }()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(body)
}

// Who asks a node that waits for the others is told so, and which ones.
func TestRun_ANodeWithoutItsClusterSaysWhatItWaitsFor(t *testing.T) {
	own := harness.LastingAddr()
	peers := fmt.Sprintf(`[{"node_id": 0, "addr": %q, "client_addr": "127.0.0.1:4"}, {"node_id": 1, "addr": "127.0.0.1:1", "client_addr": "127.0.0.1:5"},
		{"node_id": 2, "addr": "127.0.0.1:2", "client_addr": "127.0.0.1:6"}]`, own)
	d := startDaemon(t, t.TempDir(), "--listen-peer", own, "--peers", peers)
	defer d.end(t)
	if body := fetch(t, d, "/topics"); !strings.Contains(body, "waiting for the other nodes to form the cluster: node 1 (127.0.0.1:1)") {
		t.Errorf("/topics says %s", body)
	}
}

func TestRun_AdminPortCanBeOff(t *testing.T) {
	d := startDaemon(t, t.TempDir(), "--listen-admin", "off")
	if d.ready.Admin != "off" {
		t.Errorf("%+v", d.ready)
	}
	d.end(t)
}

func TestRun_TokensAreChecked(t *testing.T) {
	d := startDaemon(t, t.TempDir(), "--auth-token-digests", digest) // of "test"
	defer d.end(t)
	for token, op := range map[string]protocol.Op{"test": protocol.OpOK, "toast": protocol.OpErr} {
		conn, err := net.Dial("tcp", d.ready.Client)
		if err != nil {
			t.Fatal(err)
		}
		hello := protocol.Connect{Version: protocol.WireVersion, Token: []byte(token)}
		answer := exchange(t, conn, hello.AppendFrame(nil), protocol.HeaderSize)
		if got := protocol.Op(answer[protocol.LengthSize]); got != op {
			t.Errorf("token %q: %v", token, got)
		}
		_ = conn.Close()
	}
}

func TestRun_FailedStartLeavesNothingOpen(t *testing.T) {
	dir := t.TempDir()
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = taken.Close() }()
	for _, flag := range []string{"--listen-client", "--listen-admin"} {
		args := []string{"--data-dir", dir, "--listen-client", "127.0.0.1:0", "--listen-admin", "127.0.0.1:0",
			"--journal-file-bytes", "4194304", flag, taken.Addr().String()}
		err := run(context.Background(), args, io.Discard, io.Discard)
		if err == nil || !strings.Contains(err.Error(), "address already in use") {
			t.Errorf("%s: %v", flag, err)
		}
	}
	lock, err := host.LockDir(dir)
	if err != nil {
		t.Fatalf("the lock was kept: %v", err)
	}
	_ = lock.Unlock()
}

const digest = "9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08"

// ready is the content of the ready file.
type ready struct {
	PID    int    `json:"pid"`
	Client string `json:"client"`
	Admin  string `json:"admin"`
	WS     string `json:"ws,omitempty"`
	Kafka  string `json:"kafka,omitempty"`

	RocketMQ string `json:"rocketmq,omitempty"`
}
