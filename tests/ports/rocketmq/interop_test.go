//go:build interop

package rocketmq

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testissuer"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/rocketclients"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// inNamespace marks the test as parallel and calls rocketclients.InNamespace.
func inNamespace(t *testing.T) (context.Context, *rocketclients.Clients) {
	t.Parallel()
	return site.Context(t), rocketclients.InNamespace(t)
}

func startClient(t *testing.T, clients *rocketclients.Clients, language, endpoints,
	token string) *rocketclients.Program {
	t.Helper()
	p, err := clients.Start(language, endpoints, token, t.TempDir())
	check(t, err)
	t.Cleanup(p.Kill)
	return p
}

func eachAtOnce(programs []*rocketclients.Program, f func(*rocketclients.Program)) {
	var running sync.WaitGroup
	for _, p := range programs {
		running.Go(func() { f(p) })
	}
	running.Wait()
}

func TestInteropClients_DoEverythingAndSurviveAFailover(t *testing.T) {
	ctx, clients := inNamespace(t)
	if clients == nil {
		return
	}
	id, authFile := testissuer.New(t), filepath.Join(t.TempDir(), "auth.json")
	root := testissuer.User("root", `"publish": ["*"], "consume": ["*"], "admin": ["*"], `+
		fmt.Sprintf(`"token_digests": ["%x"]`, sha256.Sum256([]byte("root"))))
	check(t, os.WriteFile(authFile, id.AuthFile(root), 0o600))
	c, addrs := startCluster(t, map[string]any{"auth_file": authFile})
	leader := c.Leader()
	var programs []*rocketclients.Program
	for _, language := range rocketclients.Languages {
		endpoints := strings.Join([]string{addrs[leader], addrs[(leader+1)%3], addrs[(leader+2)%3]}, ";")
		if language == "node" { // it takes only one address
			endpoints = addrs[(leader+1)%3]
		}
		p, admin := startClient(t, clients, language, endpoints, id.Sign("root", nil)), native(t, c.Addrs(), "root")
		for _, topic := range rocketclients.Topics {
			_, err := admin.Declare(ctx, p.Name(topic), client.DeclareOptions{Partitions: 1})
			check(t, err)
		}
		for _, g := range rocketclients.Groups {
			declareGroup(t, admin, p.Name(g.Topic), p.Name(g.Name),
				fmt.Sprintf(`{"shared":true,"ordered":%t,"retry":[1000],"max_attempts":%d}`, g.Ordered,
					rocketclients.Attempts))
		}
		programs = append(programs, p)
	}
	eachAtOnce(programs, func(p *rocketclients.Program) {
		seen, err := p.Observe(ctx)
		if differences := seen.Differences(); err != nil || len(differences) > 0 {
			t.Errorf("%s: %v\n%s", p.Language, err, strings.Join(differences, "\n"))
		}
	})
	if t.Failed() {
		return
	}

	c.Node(leader).Kill()
	eachAtOnce(programs, func(p *rocketclients.Program) {
		for ctx.Err() == nil { // the election outlasts the clients' deadline
			if _, err := p.Send(ctx, rocketclients.Message{Topic: "normal", Body: "after"}); err == nil {
				break
			}
		}
		for _, group := range []string{"push", "simple"} {
			p.Await(ctx, p.Name(group), "after", 1)
			if ctx.Err() != nil {
				t.Errorf("%s: the %s consumer gets nothing after the failover", p.Language, group)
			}
		}
	})
}

func TestInteropClients_PythonRetriesAKafkaMessageThatIsRedrivenToItsGroupAlone(t *testing.T) {
	ctx, clients := inNamespace(t)
	if clients == nil {
		return
	}
	kafka := harness.LastingAddr()
	b := startAnother(t, map[string]any{"listen_kafka": kafka})
	cli := func(args ...string) string {
		return harness.Run(t, site.Program(t, "mortarmq"),
			append(args, "--server", b.Addrs(), "--admin", b.AdminAddrs())...)
	}
	cli("topics", "create", "jobs", "--partitions", "1")
	cli("groups", "create", "workers", "--topic", "jobs", "--shared", "--ordered", "--max-attempts", "3", "--retry",
		"100ms")
	cli("groups", "create", "audit", "--topic", "jobs")
	producer, err := kgo.NewClient(kgo.SeedBrokers(kafka), kgo.DefaultProduceTopic("jobs"))
	check(t, err)
	defer producer.Close()
	produce := func(value string) {
		headers := []kgo.RecordHeader{{Key: "p", Value: []byte("from-kafka")}}
		check(t, producer.ProduceSync(ctx, &kgo.Record{Key: []byte("k"), Value: []byte(value),
			Headers: headers}).FirstErr())
	}
	work := func(behavior, until string) (seen string) {
		worker := startClient(t, clients, "python", b.addr, "")
		defer worker.Kill()
		_, err := worker.Do(ctx, "push", "jobs", "workers", "*", behavior)
		check(t, err)
		for _, d := range worker.Await(ctx, "workers", until, 1) {
			seen += fmt.Sprintf("%s:%s:%s:%s ", d.Body, d.Attempt, d.MessageGroup, d.Property)
		}
		await.Equal(t, "the worker has acknowledged", 0, func() int { return b.metric("receipts") })
		return seen
	}

	produce("fail9")
	produce("next")
	const retried = "fail9:1:k:from-kafka fail9:2:k:from-kafka fail9:3:k:from-kafka next:1:k:from-kafka "
	if seen := work("faulty", "next"); seen != retried {
		t.Fatalf("the worker saw %s", seen)
	}
	var letter struct {
		Topic, Reason, Key, Value string
		Attempts                  int
		Source                    int `json:"source_sequence"`
		Headers                   []struct{ Name, Value string }
	}
	check(t, json.Unmarshal([]byte(cli("dlq", "export", "workers")), &letter))
	if got := fmt.Sprint(letter); got != "{jobs nack k fail9 3 1 [{p from-kafka}]}" {
		t.Errorf("the dead letter is %s", got)
	}

	cli("dlq", "redrive", "workers", "--only-this-group")
	produce("last")
	if seen := work("sound", "last"); seen != "fail9:1:k:from-kafka last:1:k:from-kafka " {
		t.Errorf("after the redrive the worker saw %s", seen)
	}
	if seen := cli("sub", "jobs", "--group", "audit", "--exit-empty"); seen != "fail9\nnext\nlast\n" {
		t.Errorf("the other group saw %q", seen)
	}
}

func TestInteropClients_GoRecallsADelayedMessage(t *testing.T) {
	ctx, clients := inNamespace(t)
	if clients == nil {
		return
	}
	b := startAnother(t, nil)
	p := startClient(t, clients, "go", b.addr, "unused")
	topic := p.Name("delayed")
	state := reminders(t, native(t, b.Addrs(), ""), topic)
	_, err := p.Do(ctx, "producer", topic)
	check(t, err)
	sent, err := p.Send(ctx, rocketclients.Message{Topic: "delayed", Body: "reminder", Due: time.Now().Add(time.Hour)})
	check(t, err)
	recalled, err := p.Do(ctx, "recall", topic)
	check(t, err)
	if recalled != sent || state() != "cancelled" {
		t.Errorf("sent %s and recalled %s; the message is %s", sent, recalled, state())
	}
}
