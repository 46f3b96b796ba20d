//go:build interop

package kafka

import (
	"bufio"
	"context"
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/tests/harness/jvm"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// follow runs an application that reports to a ledger on its standard output, as testdata/spreadload.py describes.
func (c *oneCluster) follow(l *ledger, cmd *exec.Cmd) (stopProducing func()) {
	var log strings.Builder
	cmd.Stderr = &log
	input, err := cmd.StdinPipe()
	check(c.t, err)
	output, err := cmd.StdoutPipe()
	check(c.t, err)
	check(c.t, cmd.Start())
	flushed, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		for lines := bufio.NewScanner(output); lines.Scan(); {
			var who, value string
			var p place
			var offset int64
			switch _, err := fmt.Sscan(lines.Text(), &who, &p.topic, &p.partition, &offset, &value); {
			case who == "flushed":
				close(flushed)
			case err != nil:
				c.fail(fmt.Errorf("the application printed %q", lines.Text()))
			case who == "acknowledged":
				l.acknowledge(p, offset, value)
			default:
				l.read(who, p, offset, value)
			}
		}
		c.fail(fmt.Errorf("the application ended: %w", cmd.Wait()))
	}()
	c.t.Cleanup(func() {
		_ = cmd.Process.Kill() // it may have ended
		if <-ended; c.t.Failed() {
			c.t.Logf("the application's log ends with\n%s", log.String()[max(0, log.Len()-8000):])
		}
	})
	return func() {
		check(c.t, input.Close())
		select {
		case <-flushed:
		case <-c.ctx.Done():
			c.t.Fatal(context.Cause(c.ctx))
		}
	}
}

func TestSoakHome_JavaSurvivesEveryFailure(t *testing.T) {
	t.Parallel()
	app, err := jvm.Compile(longContext(t), "testdata/SpreadLoad.java")
	check(t, err)
	survive(t, func(c *oneCluster, l *ledger, bootstrap string) func() {
		return c.follow(l, app.Command(c.ctx, bootstrap, c.ca.File, appToken))
	})
}

func TestSoakHome_LibrdkafkaSurvivesEveryFailure(t *testing.T) {
	t.Parallel()
	survive(t, func(c *oneCluster, l *ledger, bootstrap string) func() {
		return c.follow(l, exec.CommandContext(c.ctx, currentPython, "testdata/spreadload.py", bootstrap, c.ca.File, appToken))
	})
}

func TestSoakHome_StreamsCountsASpreadSourceExactly(t *testing.T) {
	t.Parallel()
	app, err := jvm.Compile(longContext(t), "testdata/ExactCount.java")
	check(t, err)
	c := startOneCluster(t, false)
	c.ctl("topics create in --partitions 6")
	c.createPlain(1, "out")
	process, err := site.StartProcess(app.Command(c.ctx, c.second.KafkaAddrs(), t.TempDir()), t.TempDir()+"/streams.log")
	check(t, err)
	process.EndWith(t)
	producer := c.client(c.third.KafkaAddrs(), "", kgo.RecordPartitioner(kgo.RoundRobinPartitioner()))
	results := c.client(c.home.KafkaAddrs(), "", kgo.ConsumeTopics("out"), kgo.FetchIsolationLevel(kgo.ReadCommitted()))

	sent, counted, counts := 0, map[string]bool{}, map[string]int{}
	send := func() {
		var records []*kgo.Record
		for range 300 {
			value := fmt.Appendf(nil, "word%d %d", sent%7, sent)
			records, sent = append(records, &kgo.Record{Topic: "in", Key: value, Value: value}), sent+1
		}
		check(t, producer.ProduceSync(c.ctx, records...).FirstErr())
	}
	awaitCounts := func() {
		for send(); len(counted) < sent && c.ctx.Err() == nil; {
			results.PollFetches(c.ctx).EachRecord(func(r *kgo.Record) {
				f := strings.Fields(string(r.Value)) // the word, the input's number, and the count
				if counts[f[0]]++; counted[f[1]] || f[2] != strconv.Itoa(counts[f[0]]) {
					t.Fatalf("got %q as result %d of that word; counted before: %t", r.Value, counts[f[0]], counted[f[1]])
				}
				counted[f[1]] = true
			})
		}
		if len(counted) != sent {
			t.Fatalf("%d of %d inputs were counted", len(counted), sent)
		}
	}
	awaitCounts()
	for _, g := range []*site.Fixture{c.second, c.home} {
		send() // so that a transaction is open at the kill
		c.failOver(g, awaitCounts)
	}
	send()
	c.third.Restart()
	awaitCounts()
}
