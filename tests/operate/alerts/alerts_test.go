//go:build interop

package alerts

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestMain(m *testing.M) { site.Main(m) }

var check = harness.Check

// With these settings, a message counts toward the time lag until it is finished: its backoff is short, and it never
// becomes a dead letter.
const (
	patient     = `"lease_ms": 3600000, "max_attempts": 1000, "retry": [10]`
	partitioned = `{` + patient + `}`
	workQueue   = `{"shared": true, ` + patient + `}`
)

var (
	classicGroup  = way{"classic", "", connectKafkaGroup(), "MortarMQKafkaGroupLate"}
	consumerGroup = way{"consumer", "", connectKafkaGroup(kgo.ServerSideBalancer()), "MortarMQKafkaGroupLate"}

	ways = []way{
		{"native", partitioned, connectNative, "MortarMQGroupLate"},
		{"queue", workQueue, connectNative, "MortarMQOldJob"},
		{"http", partitioned, connectHTTP, "MortarMQGroupLate"},
		{"rocketmq", workQueue, connectRocketMQ, "MortarMQOldJob"},
		classicGroup,
		consumerGroup,
		{"share", workQueue, connectShareGroup, "MortarMQOldJob"},
		{"assigned", "", connectSelfAssigned, "MortarMQKafkaGroupLate"},
	}
)

// The ways to fail.
var (
	hangsAtOnce = behavior{name: "hangs-at-once", run: func(c *cell) { c.live(c.hang) }}
	hangsLater  = behavior{name: "hangs-later", run: func(c *cell) {
		c.live(func(k *consumer) error {
			if err := c.finishOne(k, 0); err != nil {
				return err
			}
			return c.hang(k)
		})
	}}
	crashesAtOnce = behavior{name: "crashes-at-once", run: (*cell).crashInALoop}
	crashesLater  = behavior{name: "crashes-later", run: func(c *cell) {
		c.runOnce()
		c.crashInALoop()
	}}
	gone = behavior{name: "gone", run: (*cell).runOnce}
	slow = behavior{name: "slow", run: func(c *cell) {
		c.live(func(k *consumer) (err error) {
			for err == nil {
				err = c.finishOne(k, 12*minute)
			}
			return err
		})
	}}
)

// What must not raise an alert.
var (
	healthy   = behavior{name: "healthy", run: func(c *cell) { c.workFor(time.Hour) }}
	restarted = behavior{name: "restarted", run: func(c *cell) {
		for c.ctx.Err() == nil {
			c.workFor(12 * minute)
		}
	}}
	paused        = behavior{name: "paused", run: healthy.run, paused: true}
	delayed       = behavior{name: "delayed", run: healthy.run, delay: time.Hour}
	delayedUnread = behavior{name: "delayed-unread", run: func(*cell) {}, delay: time.Hour}
	markedBatch   = behavior{name: "nightly", run: gone.run}
)

func TestInteropAlerts_FireForEveryFailingConsumerAndNoOther(t *testing.T) {
	t.Parallel()
	f := site.Prepare(t, site.Options{Kafka: true, RocketMQ: true})
	setClockBack(t, f.Nodes[0])
	f.Start().AwaitFeatures()
	failing := cross(ways, hangsAtOnce, hangsLater, crashesAtOnce, crashesLater, gone, slow)
	fine := cross(ways, healthy, restarted, paused, delayed, delayedUnread, markedBatch)
	startCells(t, f, slices.Concat(failing, fine))
	r := recording{fixture: f}
	// A work queue alerts after 35 minutes. The slow one gains 4, and its oldest job can be 5 real seconds out of date.
	r.record(50)

	var soon, daysLater []expectation
	for _, c := range failing {
		soon = append(soon, fires(c), lagNeverZero(c))
		switch c.behavior.name {
		case gone.name:
			daysLater = append(daysLater, isSilent(c))
		case crashesAtOnce.name, crashesLater.name:
			daysLater = append(daysLater, fires(c))
		}
	}
	for _, c := range fine {
		soon = append(soon, neverFired(fmt.Sprintf("topic=%q", c.name)), neverFired(fmt.Sprintf("group=%q", c.name)))
	}
	var evaluating sync.WaitGroup
	defer evaluating.Wait()
	evaluating.Go(r.evaluation(t, time.Minute, soon))
	evaluating.Go(r.evaluation(t, time.Hour, daysLater))

	awaitRightTimeLags(t, f, failing, 0)
	for _, c := range failing {
		c.staysDown.Store(true)
	}
	mortarmq := newCLI(t, f)
	check(t, mortarmq(new(any), "broker", "accept-clock", "--yes"))
	awaitRightTimeLags(t, f, failing, clockStep)
	awaitSameCauses(t, f, mortarmq, failing)
}

func (c *cell) lagMetric() string {
	if c.way.settings == "" {
		return "mortarmq_kafka_group_lag_seconds"
	}
	return "mortarmq_group_lag_seconds"
}

// lagNeverZero leaves out the first minutes, in which some consumers finish the only message.
func lagNeverZero(c *cell) expectation {
	return expectation{fmt.Sprintf(`min_over_time(%s{group=%q}[30m]) > 0`, c.lagMetric(), c.name), true}
}

// awaitRightTimeLags waits until each group has had the age of its oldest unfinished message as its time lag. One
// scrape may be too early for a group that has just moved. step is how far the clock was set forward.
func awaitRightTimeLags(t *testing.T, f *site.Fixture, cells []*cell, step time.Duration) {
	cells = slices.Clone(cells)
	await.Until(t, "every time lag is right", func() error {
		var wrong []string
		began := time.Now()
		metrics, ended := f.Metrics(0), time.Now()
		cells = slices.DeleteFunc(cells, func(c *cell) bool {
			err := c.checkLag(metrics, period{began.Add(step), ended.Add(step)})
			if err != nil {
				wrong = append(wrong, c.name+" "+err.Error())
			}
			return err == nil
		})
		return errorOf(wrong)
	})
}

func (c *cell) checkLag(metrics site.Metrics, scraped period) error {
	const (
		rounding = 50 * time.Millisecond
		// A Kafka group's time lag omits the time that the search for its message took to return. So the lag in messages
		// has to show that it is the right message.
		searchTime = 5 * time.Second
	)
	group := fmt.Sprintf("group=%q", c.name)
	stored, count := c.unfinished()
	least, most := scraped.from.Sub(stored.to)-rounding, scraped.to.Sub(stored.from)+rounding
	if c.way.settings == "" {
		least -= searchTime
		if got := int(metrics.Sum("mortarmq_kafka_group_lag", group)); got != count {
			return fmt.Errorf("lags by %d messages, want %d", got, count)
		}
	}
	if got := time.Duration(metrics.Sum(c.lagMetric(), group) * float64(time.Second)); got < least || got > most {
		return fmt.Errorf("lags by %v, want %v to %v", got, least, most)
	}
	return nil
}

func errorOf(problems []string) error {
	if len(problems) == 0 {
		return nil
	}
	return fmt.Errorf("\n%s", strings.Join(problems, "\n"))
}

// machineAlerts matches the alerts that a busy or full test machine may rightly raise.
const machineAlerts = "MortarMQ(PublishLatency|Slow(Commits|Follower)|Disk(Stalls|Stopped|SpaceLow)|CPUThrottled|" +
	"LoopStalled|RoundTripTooLong|ClockSkew)"

func TestSoakAlerts_IgnoreARollingRestart(t *testing.T) {
	t.Parallel()
	f := site.Start(t, site.Options{Nodes: 3, Kafka: true, RocketMQ: true})
	f.AwaitFeatures()
	working, abandoned := cross(ways, healthy), cross(ways, gone)
	hung := cross([]way{classicGroup, consumerGroup}, hangsAtOnce)
	startCells(t, f, slices.Concat(working, abandoned, hung))
	r := recording{fixture: f}
	r.record(8)
	for id := range f.Nodes {
		// Each node is down for one scrape. The real time that the restart and the clients take is not scaled.
		f.Stop(id)
		r.record(1)
		f.Launch(id)
		f.AwaitHealthy()
		awaitProgress(t, working)
		r.record(2)
	}
	r.record(17) // a new leader needs 15 minutes to alert

	soon := []expectation{neverFired(fmt.Sprintf(`group!~".*(%s|%s)",alertname!~%q`, gone.name, hangsAtOnce.name, machineAlerts))}
	for _, c := range hung {
		soon = append(soon, fires(c))
	}
	var daysLater []expectation
	for _, c := range abandoned {
		daysLater = append(daysLater, isSilent(c))
	}
	var evaluating sync.WaitGroup
	evaluating.Go(r.evaluation(t, time.Minute, soon))
	evaluating.Go(r.evaluation(t, 2*time.Hour, daysLater))
	evaluating.Wait()
}

// awaitProgress waits until the consumers have finished all that has been published so far.
func awaitProgress(t *testing.T, cells []*cell) {
	now := time.Now()
	for _, c := range cells {
		await.True(t, c.name+" has caught up", func() bool {
			stored, count := c.unfinished()
			return count == 0 || stored.from.After(now)
		})
	}
}
