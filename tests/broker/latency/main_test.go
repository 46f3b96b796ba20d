// Package latency runs "mortarmq latency" against real brokers. The tests named TestSoak cause each kind of problem,
// and need root and an otherwise idle machine.
package latency

import (
	"context"
	"encoding/json"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestMain(m *testing.M) { site.Main(m) }

// report is the output of "mortarmq latency --json".
type report struct {
	Cause, Summary    string
	NodeID            *int `json:"node_id"`
	Publish, Delivery struct {
		Count int
		P50Ms float64 `json:"p50_ms"`
		P99Ms float64 `json:"p99_ms"`
	}
	Nodes   []struct{ Leader bool }
	Topics  []struct{ Name string }
	Missing []struct {
		NodeID int `json:"node_id"`
	}
	Warnings []struct {
		Kind, Summary string
		NodeID        int `json:"node_id"`
	}
	Waits         []wait
	WaitsComplete bool `json:"waits_complete"`

	text string
}

type wait struct {
	Kind, Topic, Group, User, Name, Setting, Summary string
	Count                                            int
}

func (r report) hasWait(kind string) bool {
	return slices.ContainsFunc(r.Waits, func(w wait) bool { return w.Kind == kind })
}

func runLatency(t *testing.T, args ...string) (stdout, stderr string, code int) {
	t.Helper()
	args = append([]string{"latency", "--timeout", await.Limit.String()}, args...)
	return site.Run(t, "", site.Program(t, "mortarmq"), args...)
}

func measure(t *testing.T, args ...string) (r report) {
	t.Helper()
	stdout, stderr, code := runLatency(t, append(args, "--json")...)
	if code != 0 {
		t.Fatalf("exit code %d: %s", code, stderr)
	}
	harness.Check(t, json.Unmarshal([]byte(stdout), &r))
	r.text = stdout
	return r
}

// publish creates a topic, and publishes a message of size bytes every gap until the test ends. With a gap of 0 it
// publishes as fast as the broker allows.
func publish(t *testing.T, c *client.Client, topic string, size int, gap time.Duration) {
	t.Helper()
	ctx := site.Context(t)
	_, err := c.Declare(ctx, topic, client.DeclareOptions{Partitions: 1})
	harness.Check(t, err)
	p, err := c.NewProducer(ctx, topic, client.ProducerOptions{DeliveryTimeout: await.Limit})
	harness.Check(t, err)
	record := client.Record{Value: make([]byte, size)}
	_, err = p.Send(ctx, record)
	harness.Check(t, err)
	go func() {
		for ctx.Err() == nil {
			p.SendAsync(ctx, record)
			time.Sleep(gap)
		}
	}()
}

// consume acknowledges the messages of a topic until the test ends.
func consume(t *testing.T, c *client.Client, topic string) {
	t.Helper()
	ctx := site.Context(t)
	k, err := c.NewConsumer(ctx, topic, "readers", client.ConsumerOptions{})
	harness.Check(t, err)
	go k.Run(ctx, func(context.Context, *client.Message) error { return nil })
}
