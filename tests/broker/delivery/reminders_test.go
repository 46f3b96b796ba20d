package delivery

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

const reminderDelay = 14 * 24 * time.Hour

var reminderOptions = client.OnceOptions{Window: 10 * time.Minute}

func reminder(i int) client.Record {
	return client.Record{
		Value: fmt.Appendf(nil, `{"invoice":%d}`, i), Delay: reminderDelay,
		Properties: client.Properties{ID: fmt.Sprint("invoice-", i)},
	}
}

// startReminders starts a broker whose work queue senders waits for count delayed jobs of the topic reminders.
func startReminders(t *testing.T, count int, config site.Config) *site.Fixture {
	f := site.Start(t, site.Options{Config: config})
	c := site.Dial(t, f.Addrs())
	defer c.Close()
	_, err := c.Declare(site.Context(t), "reminders", client.DeclareOptions{Partitions: 4})
	harness.Check(t, err)
	k, err := c.NewConsumer(site.Context(t), "reminders", "senders",
		client.ConsumerOptions{GroupSettings: []byte(`{"shared":true}`)})
	harness.Check(t, err)
	k.Messages() // with a worker, the queue tracks its delayed jobs
	for first := 0; first < count; first += 20_000 {
		records := make([]client.Record, min(20_000, count-first))
		for i := range records {
			records[i] = reminder(first + i)
		}
		_, err := c.PublishOnceBatch(site.Context(t), "reminders", records, reminderOptions)
		harness.Check(t, err)
	}
	harness.Check(t, k.Close(site.Context(t)))
	return f
}

// startCost is what a broker has used when it becomes ready.
type startCost struct {
	cpu     time.Duration
	peakRSS int64
}

// measureStart reads the process's CPU clock, because harness.Usage rounds a short start down by up to a tenth.
func measureStart(t *testing.T, broker *harness.Daemon) startCost {
	var cpu unix.Timespec
	harness.Check(t, unix.ClockGettime(int32(^broker.PID()<<3|2), &cpu)) // the clock of clock_getcpuclockid(3)
	usage, err := broker.Usage()
	harness.Check(t, err)
	return startCost{time.Duration(cpu.Nano()), usage.PeakRSS}
}

// recoverReminders kills a broker that has count reminders. It checks that they still work, and returns what the next
// start has used.
func recoverReminders(t *testing.T, count int) startCost {
	f := startReminders(t, count, site.Config{"shards": 1, "dedup_max_ids": 1 << 21})
	f.Kill()
	f.Start()
	cost := measureStart(t, f.Broker())
	t.Logf("with %d ids, a start takes %v of CPU time and at most %d MiB", count, cost.cpu, cost.peakRSS>>20)

	c := site.Dial(t, f.Addrs())
	for _, i := range []int{0, count / 2, count - 1} {
		r := reminder(i)
		first, err := c.PublishOnce(site.Context(t), "reminders", r, reminderOptions)
		if err != nil || !first.Duplicate {
			t.Fatalf("a repeat of reminder %d: %+v, %v", i, first, err)
		}
		find := admin.DelayedOptions{FromPartition: first.Partition, From: first.Sequence, Limit: 1}
		if page := listReminders(t, c, find); page.Delayed[0].ID != r.Properties.ID {
			t.Errorf("reminder %d is listed as %+v", i, page.Delayed)
		}
		_, err = c.Cancel(site.Context(t), "reminders", client.CancelTarget{ID: r.Properties.ID})
		harness.Check(t, err)
		if page := listReminders(t, c, find); len(page.Delayed) > 0 && page.Delayed[0].ID == r.Properties.ID {
			t.Errorf("reminder %d is listed although it is cancelled", i)
		}
	}
	// A page covers at most 32 MiB, so a search in more than a million jobs must take several.
	page := listReminders(t, c, admin.DelayedOptions{Match: "absent"})
	if len(page.Delayed) > 0 || (count > 1_000_000 && page.Next == nil) {
		t.Errorf("a search that matches nothing returns %+v", page)
	}
	return cost
}

func listReminders(t *testing.T, c *client.Client, opts admin.DelayedOptions) admin.DelayedPage {
	t.Helper()
	page, err := admin.New(c).Delayed(site.Context(t), "reminders", "senders", opts)
	harness.Check(t, err)
	return page
}

func TestReminders_MoreThanTheDefaultLimitSurviveAKill(t *testing.T) {
	t.Parallel()
	recoverReminders(t, 270_000)
}

func TestSoakReminders_TwoMillionCostAtMostTenTimesATenth(t *testing.T) {
	testsize.Soak(t)
	// The cost is nearly linear, so the noise of a single start can exceed the margin.
	const rounds = 5
	var cpuRatios []float64
	for round := range rounds {
		var tenth, all startCost
		measured := t.Run(fmt.Sprint("round ", round), func(t *testing.T) {
			tenth, all = recoverReminders(t, 200_000), recoverReminders(t, 2_000_000)
		})
		if !measured {
			return
		}
		if all.peakRSS > 10*tenth.peakRSS {
			t.Errorf("a start with 2 million ids took %d MiB, and one with 200,000 took %d MiB", all.peakRSS>>20, tenth.peakRSS>>20)
		}
		cpuRatios = append(cpuRatios, all.cpu.Seconds()/tenth.cpu.Seconds())
	}
	slices.Sort(cpuRatios)
	t.Logf("CPU time with 2 million ids, relative to 200,000: %.2f", cpuRatios)
	if median := cpuRatios[rounds/2]; median > 10 {
		t.Errorf("the median ratio of CPU time is %.2f, want at most 10", median)
	}
}

func TestReminders_AFullTableNamesItsCause(t *testing.T) {
	t.Parallel()
	const limit = 1 << 16
	f := startReminders(t, limit, site.Config{"shards": 1, "dedup_max_ids": limit})
	_, err := site.Dial(t, f.Addrs()).PublishOnce(site.Context(t), "reminders", reminder(limit), reminderOptions)
	if !errors.Is(err, client.ErrIDTableFull) || !strings.Contains(err.Error(), "dedup_max_ids") ||
		!strings.Contains(err.Error(), "until it is due") {
		t.Errorf("one more id: %v", err)
	}
	if ids := f.Metrics(0).Sum("mortarmq_topic_dedup_ids", `topic="reminders"`); ids != limit {
		t.Errorf("the metric counts %v ids", ids)
	}
	await.True(t, "the log names the topic", func() bool {
		return regexp.MustCompile(`dedup\.table_full.*largest_topic\W+reminders`).MatchString(f.Broker().Log())
	})
}
