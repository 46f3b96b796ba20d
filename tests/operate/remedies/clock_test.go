package remedies

import (
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

func TestClock_ACorrectionNeedsNoRemedy(t *testing.T) {
	t.Parallel()
	b := prepare(t, 1)
	b.storeTime(-8*time.Hour, 0)
	b.fill(func() {})
	if n := b.count("spare --from 1h"); n != filling {
		t.Errorf("%d of %d messages are from the last hour", n, filling)
	}
	b.cli("", "pub orders soon --at "+time.Now().Add(2*time.Second).Format(time.RFC3339))
	if got := b.cli("", "sub orders --group workers --count 1"); got != "soon\n" {
		t.Errorf("the worker got %q", got)
	}

	// The manual of release 0.5.0 advised this.
	b.Stop(0)
	b.remove("clock.json")
	b.verify()
}

func TestClock_ABootClockThatIsAheadRemovesNothing(t *testing.T) {
	t.Parallel()
	b := prepare(t, 1)
	b.fill(func() {})
	b.Stop(0)
	b.storeTime(0, -month)
	b.verify()
}

func TestClock_ALargeStepWaitsUntilItIsAccepted(t *testing.T) {
	t.Parallel()
	b := prepare(t, 1)
	b.storeTime(-month, 0)
	b.fill(func() {
		b.Await(0, "skewed", func(_ bool, state string) bool { return strings.Contains(state, "720h0m0s ahead") })
		for _, step := range []struct{ flag, result, note string }{
			{"--dry-run", "dry_run", "forward by 720h"}, {"--yes", "accepted", "delayed"}, {"", "unchanged", "already"},
		} {
			stdout, stderr, code := b.run("", "broker accept-clock "+step.flag)
			if code != 0 || !strings.HasPrefix(stdout, step.result+"\t") || !strings.Contains(stderr, step.note) {
				t.Fatalf("got exit status %d, %q and %q; want %+v", code, stdout, stderr, step)
			}
		}
	})
	await.True(t, "the change is audited", func() bool { return strings.Contains(b.Broker().Log(), "op=clock.accept") })
	b.verify()
}

func TestClock_HealthNamesPartitionsWithFutureTimestamps(t *testing.T) {
	t.Parallel()
	b := prepare(t, 1)
	b.storeTime(month, 0)
	b.Start()
	b.cli("", "topics create orders --partitions 4")
	b.cli("", "pub orders x --partition 0")
	b.cli("", "pub orders x --partition 3")
	b.cli("", "broker accept-clock")
	b.Await(0, "naming the partitions", func(ok bool, state string) bool {
		return ok && strings.Contains(state, `"orders" has timestamps in the future`) &&
			strings.Contains(state, "in partitions 0, 3")
	})
}
