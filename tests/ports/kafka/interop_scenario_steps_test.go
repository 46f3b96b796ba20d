//go:build interop

package kafka

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness/jvm"
)

const (
	scenarioKeys = 10
	// endMark is the value of a topic's last message.
	endMark = "end"
)

var compactSoon = map[string]*string{"cleanup.policy": new("compact"), "max.compaction.lag.ms": new("1000")}

// scenario is one scenario's view of a broker or cluster. Its topic also names its group and transactional id.
type scenario struct {
	t            *testing.T
	ctx          context.Context
	addrs, topic string
	apache       bool
	program      jvm.Program
	plain        *kgo.Client
	admin        *kadm.Client
}

// equal compares two values as they are printed.
func (s *scenario) equal(what string, got, want any) {
	s.t.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		s.t.Fatalf("%s: got %v, want %v", what, got, want)
	}
}

func (s *scenario) client(opts ...kgo.Opt) *kgo.Client {
	return newClient(s.t, s.addrs, append(persistent(opts...), kgo.UnknownTopicRetries(-1),
		kgo.DefaultProduceTopic(s.topic), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.RequestTimeoutOverhead(await.Limit))...)
}

func (s *scenario) createTopic(configs map[string]*string) {
	_, err := s.admin.CreateTopic(s.ctx, 1, -1, configs, s.topic)
	check(s.t, err)
}

func (s *scenario) produce(key, value string, at time.Time) {
	check(s.t, s.plain.ProduceSync(s.ctx, &kgo.Record{
		Topic: s.topic, Key: []byte(key), Value: []byte(value), Timestamp: at,
		Headers: []kgo.RecordHeader{{Key: headerName}},
	}).FirstErr())
}

func (s *scenario) markEnd() { s.produce(endMark, endMark, time.Now()) }

// read returns the committed values of partition 0, up to the end mark.
func (s *scenario) read() (values []string) {
	c := s.client(kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxWait(500*time.Millisecond),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{s.topic: {0: kgo.NewOffset().AtStart()}}))
	defer c.Close()
	for !slices.Contains(values, endMark) {
		fetches := c.PollFetches(s.ctx)
		check(s.t, fetches.Err())
		fetches.EachRecord(func(r *kgo.Record) { values = append(values, string(r.Value)) })
	}
	return values[:len(values)-1]
}

func (s *scenario) earliest() int64 {
	starts, err := s.admin.ListStartOffsets(s.ctx, s.topic)
	check(s.t, errors.Join(err, starts.Error()))
	return starts[s.topic][0].Offset
}

func (s *scenario) awaitTransaction(state string) {
	await.Equal(s.t, "the transaction has ended", state, func() string {
		described, _ := s.admin.DescribeTransactions(s.ctx, s.topic)
		return described[s.topic].State
	})
}

// updateKeys writes a version of every key. The timestamps are old, so that the end mark makes Kafka close the segment.
func (s *scenario) updateKeys(version int) (values []string) {
	for key := range scenarioKeys {
		values = append(values, fmt.Sprintf("k%d=%d", key, version))
		s.produce(fmt.Sprint("k", key), values[key], time.Now().Add(-time.Hour))
	}
	return values
}

// updateTwiceAndCompact returns the newest values, once they and the end mark are all that the topic has.
func (s *scenario) updateTwiceAndCompact() (newest []string) {
	s.updateKeys(2)
	newest = s.updateKeys(3)
	s.markEnd()
	await.Equal(s.t, "the topic is compacted", fmt.Sprint(newest), func() string {
		time.Sleep(readPause)
		return fmt.Sprint(s.read())
	})
	return newest
}

// scriptedProducer is a running testdata/ScriptedProducer.java.
type scriptedProducer struct {
	t       *testing.T
	input   io.Writer
	results *bufio.Scanner
}

func (s *scenario) startProducer(addrs string, settings ...string) *scriptedProducer {
	limit := fmt.Sprint(await.Limit.Milliseconds())
	defaults := []string{addrs, s.topic, "max.block.ms=" + limit, "transaction.timeout.ms=" + limit}
	cmd := s.program.Command(s.ctx, append(defaults, settings...)...)
	var log strings.Builder
	cmd.Stderr = &log
	input, err := cmd.StdinPipe()
	check(s.t, err)
	results, err := cmd.StdoutPipe()
	check(s.t, err)
	check(s.t, cmd.Start())
	s.t.Cleanup(func() {
		_ = cmd.Wait() // the end of the test's context has killed it
		if s.t.Failed() {
			s.t.Logf("the producer's log:\n%s", &log)
		}
	})
	return &scriptedProducer{s.t, input, bufio.NewScanner(results)}
}

// try returns the result of a command.
func (p *scriptedProducer) try(command string) string {
	p.t.Helper()
	if _, err := fmt.Fprintln(p.input, command); err != nil || !p.results.Scan() {
		p.t.Fatalf("the producer ended at %q", command)
	}
	return p.results.Text()
}

// run requires commands to succeed.
func (p *scriptedProducer) run(commands ...string) {
	p.t.Helper()
	for _, command := range commands {
		if result := p.try(command); result != "ok" {
			p.t.Fatalf("%s: %s", command, result)
		}
	}
}
