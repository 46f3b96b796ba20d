package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// awaitSummary waits until groups describe says all the texts about the group w.
func awaitSummary(t *testing.T, d *harness.Daemon, texts ...string) {
	t.Helper()
	await.Until(t, fmt.Sprintf("the summary has %q", texts), func() error {
		_, summary := runBoth(t, d, 0, "", "groups", "describe", "w")
		for _, text := range texts {
			if !strings.Contains(summary, text) {
				time.Sleep(200 * time.Millisecond) // each check starts a process
				return errors.New(summary)
			}
		}
		return nil
	})
}

func TestLimits_AreSetKeptAndRemoved(t *testing.T) {
	t.Parallel()
	d := startQueue(t, "", "--shared", "--max-in-flight", "3", "--max-rate", "10/s")
	succeed(t, d, "groups set w --topic t --max-in-flight 4")
	wantLines(t, succeed(t, d, "groups describe w --settings"), "max_in_flight\t4", "max_rate_per_minute\t600")
	succeed(t, d, "groups update w --topic t --max-rate 0 --unset max-in-flight")
	settings := succeed(t, d, "groups describe w --settings")
	wantCount(t, settings, "max_in_flight", 0)
	wantCount(t, settings, "max_rate", 0)
	wantError(t, d, 2, "10/s or 30/m", strings.Fields("groups update w --topic t --max-rate 10")...)
	wantError(t, d, 2, "1 to 65535", strings.Fields("groups update w --topic t --max-in-flight 65536")...)
	wantError(t, d, 4, "work queue", strings.Fields("groups create plain --topic t --max-rate 1/s")...)
	succeed(t, d, "groups create plain --topic t")
	wantError(t, d, 4, "shared", strings.Fields("groups set plain --topic t --max-rate 1/s")...)
	succeed(t, d, "groups set plain --topic t --max-rate 0")
}

// The service counts its allowance from the start, so a busy machine that bunches the calls cannot exceed it.
func TestLimits_EveryJobForARateLimitedServiceFinishesAtItsFirstAttempt(t *testing.T) {
	t.Parallel()
	const jobs, perSecond, burst = 200, 100, 10
	d := startQueue(t, strings.Repeat("job\n", jobs),
		"--shared", "--max-attempts", "1", "--max-rate", fmt.Sprint(perSecond, "/s"))
	ctx, start := site.Context(t), time.Now()
	var calls, refused atomic.Int64
	service := func(context.Context, *client.Message) error {
		if float64(calls.Add(1)) > burst+perSecond*time.Since(start).Seconds() {
			refused.Add(1)
			return client.RetryAfter(time.Second, errors.New("too many requests"))
		}
		return nil
	}
	var workers []*client.Consumer
	for range 3 {
		k, err := site.Dial(t, d.ClientAddr).NewConsumer(ctx, "t", "w", client.ConsumerOptions{Concurrency: 8})
		harness.Check(t, err)
		go func() { _ = k.Run(ctx, service) }() // it ends with Close
		workers = append(workers, k)
	}
	await.True(t, "every job has run", func() bool { return calls.Load() >= jobs })
	for _, k := range workers {
		harness.Check(t, k.Close(ctx))
	}
	if refused.Load() > 0 {
		t.Errorf("the service refused %d of %d calls", refused.Load(), calls.Load())
	}
	awaitSummary(t, d, " 0 in flight, 0 waiting")
	wantOutput(t, succeed(t, d, "dlq list w"), "")
}

// hang starts a worker of the group w that finishes no job, and waits until it has count of them.
func hang(t *testing.T, d *harness.Daemon, count int) {
	t.Helper()
	ctx, c := site.Context(t), site.Dial(t, d.ClientAddr, client.WithName("mailer"))
	k, err := c.NewConsumer(ctx, "t", "w", client.ConsumerOptions{Concurrency: 8})
	harness.Check(t, err)
	var started atomic.Int64
	handler := func(context.Context, *client.Message) error {
		started.Add(1)
		<-t.Context().Done()
		return nil
	}
	go func() { _ = k.Run(ctx, handler) }() // it ends with the test
	await.True(t, "the jobs have started", func() bool { return int(started.Load()) >= count })
}

func TestRunning_AHungJobIsFoundAndGivenUp(t *testing.T) {
	t.Parallel()
	d := startQueue(t, "a\nb\nc\n", "--shared", "--max-in-flight", "2")
	hang(t, d, 2)
	wantOutput(t, pickColumns(succeed(t, d, "groups running w --topic t"), 0, 1, 2, 4), "0 1 1 mailer\n0 2 1 mailer\n")
	wantNote(t, d, "listed 1 of 2", strings.Fields("groups running w --topic t --limit 1")...)
	awaitSummary(t, d, "running (partition 0, sequence 1)", "Limited by: max_in_flight 2")
	wantCount(t, succeed(t, d, "groups describe w --json"), `"running":true},"limited_by":"max_in_flight"`, 1)

	succeed(t, d, "groups dead-letter w --topic t --partition 0 --sequence 1 --force")
	wantLines(t, succeed(t, d, "dlq show w 1"), "reason\trejected", "by_operator\ttrue")
	wantCount(t, succeed(t, d, "dlq list w --json"), `"by_operator":true`, 1)
	succeed(t, d, "dlq redrive w --all-groups")
	wantCount(t, succeed(t, d, "sub t --exit-empty --json"), "given-up", 0)
}

func TestRunning_ASpreadTopicHasGlobalPartitionsAndNoLimits(t *testing.T) {
	t.Parallel()
	groups := site.Start(t, site.Options{Groups: 2}).Routes()
	_, err := groups.Spread(site.Context(t), "t", 2, 1)
	harness.Check(t, err)
	d := groups[0].Broker
	succeed(t, d, "groups create w --topic t --shared")
	wantError(t, d, 4, "spread", strings.Fields("groups update w --topic t --max-rate 1/s")...)
	succeed(t, d, "pub t older --partition 2")
	succeed(t, d, "pub t newer --partition 1")
	hang(t, d, 2)
	wantOutput(t, pickColumns(succeed(t, d, "groups running w --topic t"), 0, 1), "1 1\n2 1\n")
	wantOutput(t, pickColumns(succeed(t, d, "groups running w --topic t --partition 2"), 0, 1), "2 1\n")
	awaitSummary(t, d, "running (partition 2, sequence 1)")

	succeed(t, d, "pub t later --partition 0 --delay 1h")
	succeed(t, d, "pub t later --partition 2 --delay 1h --id a")
	wantOutput(t, pickColumns(succeed(t, d, "groups delayed w --topic t"), 0, 1), "0 1\n2 2\n")
	succeed(t, d, "cancel t --partition 2 --sequence 2")
	wantOutput(t, pickColumns(succeed(t, d, "groups delayed w --topic t"), 0, 1), "0 1\n")
	if found := succeed(t, d, "find t --id a --json"); !strings.Contains(found, `"cancelled":true`) {
		t.Errorf("find prints %s", found)
	}
}
