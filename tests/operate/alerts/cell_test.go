//go:build interop

package alerts

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// way is a way to consume.
type way struct {
	name string
	// settings are those of the native group. They are empty for a Kafka group that has only offsets.
	settings string
	connect  connectFunc
	// alert is the one that fires when such a group is late.
	alert string
}

// behavior is what a group's consumers do.
type behavior struct {
	name string
	run  func(*cell)
	// paused pauses the group, and delay is that of all messages. Both need a native group.
	paused bool
	delay  time.Duration
}

// cell is one way to consume with one behavior. It has its own topic, which gets a message every minute.
type cell struct {
	way      way
	behavior behavior
	name     string
	ctx      context.Context
	nodes    harness.Nodes
	producer *client.Producer
	// staysDown ends a crash loop, whose cause changes with each restart.
	staysDown atomic.Bool

	mu sync.Mutex
	// stored has the time of each message, whose value is its index.
	stored   []period
	finished map[int]bool
	received int
	lastErr  error
}

// period is the time within which something happened.
type period struct{ from, to time.Time }

// cross returns a cell for each combination that exists.
func cross(ways []way, behaviors ...behavior) (cells []*cell) {
	for _, w := range ways {
		for _, b := range behaviors {
			if w.settings != "" || (!b.paused && b.delay == 0) {
				cells = append(cells, &cell{way: w, behavior: b, name: w.name + "." + b.name, finished: map[int]bool{}})
			}
		}
	}
	return cells
}

// startCells runs the cells until the test ends. It returns once each consumer that can has received a message. That
// message was stored before the consumer started.
func startCells(t *testing.T, f *site.Fixture, cells []*cell) {
	admin := site.Dial(t, f.Addrs())
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	t.Cleanup(func() { cancel(); running.Wait() })
	var creating errgroup.Group
	for _, c := range cells {
		c.ctx, c.nodes = ctx, f.Nodes
		creating.Go(func() error { return c.create(admin) })
	}
	check(t, creating.Wait())
	for _, c := range cells {
		running.Go(func() { c.behavior.run(c) })
		running.Go(func() {
			for c.sleep(minute) {
				c.note(c.publish())
			}
		})
	}
	for _, c := range cells {
		await.Until(t, c.name+" has received a message", func() error {
			c.mu.Lock()
			defer c.mu.Unlock()
			if c.received == 0 && !c.behavior.paused && c.behavior.delay == 0 {
				return fmt.Errorf("its last error is %w", c.lastErr)
			}
			return nil
		})
	}
}

func (c *cell) create(admin *client.Client) error {
	_, err := admin.Declare(c.ctx, c.name, client.DeclareOptions{Partitions: 1})
	if err == nil && c.way.settings != "" {
		_, err = admin.DeclareGroup(c.ctx, c.name, c.name, client.GroupOptions{Settings: []byte(c.way.settings)})
	}
	if err == nil && c.behavior.paused {
		err = admin.PauseGroup(c.ctx, c.name, c.name)
	}
	if err == nil {
		c.producer, err = admin.NewProducer(c.ctx, c.name, client.ProducerOptions{})
	}
	if err != nil {
		return fmt.Errorf("%s: %w", c.name, err)
	}
	return c.publish()
}

// publish must not be called concurrently.
func (c *cell) publish() error {
	from, value := time.Now(), strconv.Itoa(len(c.stored))
	if _, err := c.producer.Send(c.ctx, client.Record{Value: []byte(value), Delay: c.behavior.delay}); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stored = append(c.stored, period{from, time.Now()})
	return nil
}

// unfinished counts the messages that no consumer has finished, and returns when the oldest was stored.
func (c *cell) unfinished() (oldest period, count int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, p := range slices.Backward(c.stored) {
		if !c.finished[i] {
			oldest, count = p, count+1
		}
	}
	return oldest, count
}

// note keeps an error for the report of a failed test, and reports whether there was none.
func (c *cell) note(err error) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil {
		c.lastErr = err
	}
	return err == nil
}

// sleep reports whether the test is still running.
func (c *cell) sleep(d time.Duration) bool { return ctxtime.Sleep(c.ctx, d) == nil }

// live runs a consumer until life returns. It starts another one as long as life returns an error.
func (c *cell) live(life func(*consumer) error) {
	for {
		k, err := c.way.connect(c.ctx, c.nodes, c.name)
		if err == nil {
			err = life(k)
			k.exit()
		}
		if c.note(err) || !c.sleep(minute/10) {
			return
		}
	}
}

// poll returns a message that has not been finished, or nil.
func (c *cell) poll(k *consumer) (*message, error) {
	if err := c.ctx.Err(); err != nil {
		return nil, err
	}
	m, err := k.poll()
	if m != nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.received++
	}
	return m, err
}

// receive waits for a message.
func (c *cell) receive(k *consumer) (m *message, err error) {
	for m == nil && err == nil {
		m, err = c.poll(k)
	}
	return m, err
}

func (c *cell) finish(m *message) error {
	index, err := strconv.Atoi(m.value)
	if err == nil {
		err = m.finish()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.finished[index] = c.finished[index] || err == nil
	return err
}

// finishOne receives a message, and finishes it after the given time.
func (c *cell) finishOne(k *consumer, after time.Duration) error {
	m, err := c.receive(k)
	if err != nil || !c.sleep(after) {
		return err
	}
	return c.finish(m)
}

func (c *cell) hang(k *consumer) error {
	_, err := c.receive(k)
	if err == nil {
		<-c.ctx.Done()
	}
	return err
}

// workFor finishes messages as they come.
func (c *cell) workFor(d time.Duration) {
	c.live(func(k *consumer) error {
		for until := time.Now().Add(d); time.Now().Before(until); {
			m, err := c.poll(k)
			if m != nil {
				err = c.finish(m)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}

func (c *cell) runOnce() { c.live(func(k *consumer) error { return c.finishOne(k, 0) }) }

// crashInALoop starts a consumer every five minutes. It dies on its first message, late enough for a scrape to see it.
func (c *cell) crashInALoop() {
	for !c.staysDown.Load() {
		c.live(func(k *consumer) error {
			_, err := c.receive(k)
			c.sleep(2 * minute)
			return err
		})
		if !c.sleep(3 * minute) {
			return
		}
	}
}
