package upgrade

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// trafficPause is the time between two messages of a traffic.
const trafficPause = 10 * time.Millisecond

// A traffic is a producer of numbered messages and their consumer, which run until finish and must never fail.
type traffic struct {
	t           *testing.T
	topic       string
	stopSending func()
	// stopClients closes the producer and the consumer.
	stopClients func() error

	mu       sync.Mutex
	sent     int
	received map[string]bool
	err      error
}

func newTraffic(t *testing.T, topic string, send func(value string) error) *traffic {
	tr := &traffic{t: t, topic: topic, received: map[string]bool{}}
	ctx, cancel := context.WithCancel(t.Context())
	var sending sync.WaitGroup
	sending.Go(func() {
		for n := 0; ctx.Err() == nil; n++ {
			if err := send(strconv.Itoa(n)); err != nil {
				tr.fail(err)
				return
			}
			tr.mu.Lock()
			tr.sent++
			tr.mu.Unlock()
			time.Sleep(trafficPause)
		}
	})
	tr.stopSending = func() {
		cancel()
		sending.Wait()
	}
	return tr
}

func (tr *traffic) fail(err error) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	if tr.err == nil {
		tr.err = err
	}
}

func (tr *traffic) receive(value string) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.received[value] = true
}

// awaitReceived waits until the consumer has everything that was sent so far, and more messages after it.
func (tr *traffic) awaitReceived(more int) (count int) {
	tr.t.Helper()
	tr.mu.Lock()
	count = tr.sent + more
	tr.mu.Unlock()
	await.Until(tr.t, "the messages of "+tr.topic+" arrive", func() error {
		tr.mu.Lock()
		defer tr.mu.Unlock()
		if tr.err != nil {
			return await.Permanent(tr.err)
		}
		for n := range count {
			if !tr.received[strconv.Itoa(n)] {
				return fmt.Errorf("message %d of %d is missing", n, count)
			}
		}
		return nil
	})
	return count
}

// finish checks that every message has arrived, and is stored once.
func (tr *traffic) finish(d *deployment) {
	tr.t.Helper()
	tr.stopSending()
	count := tr.awaitReceived(0)
	check(tr.t, tr.stopClients())
	d.awaitStored(d.leader(), tr.topic, uint64(count))
}

// startNativeTraffic runs the release's pub and sub, and thus its Go client.
func (c *secureCluster) startNativeTraffic(topic, producer, consumer, group string) *traffic {
	t := c.t
	var pubLog, subLog strings.Builder
	pub := exec.CommandContext(t.Context(), c.release.mortarmq, c.argsOf(producer, "pub "+topic)...)
	sub := exec.CommandContext(t.Context(), c.release.mortarmq, c.argsOf(consumer, "sub "+topic+" --group "+group)...)
	pub.Stderr, sub.Stderr = &pubLog, &subLog
	input, err := pub.StdinPipe()
	check(t, err)
	output, err := sub.StdoutPipe()
	check(t, err)
	check(t, errors.Join(pub.Start(), sub.Start()))
	wait := sync.OnceValue(func() error { return errors.Join(pub.Wait(), sub.Wait()) })
	t.Cleanup(func() {
		if err := wait(); t.Failed() {
			t.Logf("pub and sub ended with %v\npub: %s\nsub: %s", err, &pubLog, &subLog)
		}
	})

	tr := newTraffic(t, topic, func(value string) error {
		_, err := fmt.Fprintln(input, value)
		return err
	})
	go func() {
		for lines := bufio.NewScanner(output); lines.Scan(); {
			tr.receive(lines.Text())
		}
		tr.fail(errors.New("sub has ended"))
	}()
	tr.stopClients = func() error { return errors.Join(input.Close(), sub.Process.Signal(syscall.SIGTERM), wait()) }
	return tr
}

func (c *secureCluster) startKafkaTraffic(topic, producer, consumer, group string) *traffic {
	t := c.t
	dial := func(user string, opts ...kgo.Opt) *kgo.Client {
		k, err := kgo.NewClient(append(opts, kgo.SeedBrokers(strings.Split(c.KafkaAddrs(), ",")...),
			kgo.DialTLSConfig(c.tls), kgo.SASL(plain.Auth{User: user, Pass: c.tokens[user]}.AsMechanism()),
			kgo.MetadataMinAge(100*time.Millisecond), kgo.DisableClientMetrics())...)
		check(t, err)
		t.Cleanup(k.Close)
		return k
	}
	writer := dial(producer, kgo.DefaultProduceTopic(topic))
	reader := dial(consumer, kgo.ConsumeTopics(topic), kgo.ConsumerGroup(group))
	tr := newTraffic(t, topic, func(value string) error {
		return writer.ProduceSync(t.Context(), kgo.StringRecord(value)).FirstErr()
	})
	go func() {
		for {
			fetches := reader.PollFetches(t.Context())
			for _, failure := range fetches.Errors() {
				if !isRejoinNotice(failure.Err) {
					tr.fail(failure.Err)
					return
				}
			}
			fetches.EachRecord(func(r *kgo.Record) { tr.receive(string(r.Value)) })
		}
	}()
	tr.stopClients = func() error { return reader.CommitUncommittedOffsets(bounded(t)) }
	return tr
}

// isRejoinNotice reports whether franz-go only says that it found its coordinator stopped. It then joins again by itself.
func isRejoinNotice(err error) bool {
	var session *kgo.ErrGroupSession
	return errors.As(err, &session) && errors.Is(session.Err, syscall.ECONNREFUSED)
}
