package engine_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

const year = 365 * 24 * time.Hour

// awaitRetention returns once retention has emptied a new topic, and so has also examined every other.
func awaitRetention(t *testing.T, e *engine.Engine, topic string) {
	t.Helper()
	enginetest.NewPeer(t, e).Fill(topic, enginetest.KeepsOneSecond)
	await.True(t, "retention empties "+topic, func() bool { return enginetest.OldestRetained(t, e, topic) > 10 })
}

func clockOptions(t *testing.T) (engine.Options, *enginetest.WrongClock) {
	o, host := enginetest.SmallOptions(t.TempDir()), new(enginetest.WrongClock)
	o.Clock, o.RetentionEvery = host, 20*time.Millisecond
	return o, host
}

func TestEngine_AStepOfTheClockStampsNothingInTheFuture(t *testing.T) {
	t.Parallel()
	o, host := clockOptions(t)
	e := enginetest.MustOpen(t, o)
	defer enginetest.MustClose(t, e)
	host.Set(year)
	enginetest.NewPeer(t, e).Fill("orders", enginetest.KeepsOneSecond)
	await.True(t, "the skew is reported", func() bool { return e.ClockStatus().Skew > year-time.Minute })
	host.Set(0)
	await.True(t, "the messages age by true time", func() bool { return enginetest.OldestRetained(t, e, "orders") > 10 })
}

func TestEngine_ARestartWithAClockAheadRemovesNothing(t *testing.T) {
	t.Parallel()
	o, host := clockOptions(t)
	e := enginetest.MustOpen(t, o)
	enginetest.NewPeer(t, e).Fill("orders", enginetest.KeepsSixHours)
	host.Set(30 * 24 * time.Hour)
	for restart := range 2 {
		enginetest.MustClose(t, e)
		e = enginetest.MustOpen(t, o)
		awaitRetention(t, e, fmt.Sprint("short", restart))
		if first := enginetest.OldestRetained(t, e, "orders"); first != 1 {
			t.Errorf("after restart %d, the topic begins at %d", restart, first)
		}
	}
	enginetest.MustClose(t, e)

	setTrueTime(t, &o, 30*24*time.Hour)
	e = enginetest.MustOpen(t, o)
	defer enginetest.MustClose(t, e)
	await.True(t, "a confirmed stop ages the messages", func() bool { return enginetest.OldestRetained(t, e, "orders") > 10 })
}

func TestEngine_ReportsTimestampsInTheFutureUntilTheTopicIsRecreated(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	setTrueTime(t, &o, year)
	e := enginetest.MustOpen(t, o)
	enginetest.NewPeer(t, e).Fill("orders", enginetest.KeepsOneSecond)
	enginetest.MustClose(t, e)

	setTrueTime(t, &o, 0)
	e = enginetest.MustOpen(t, o)
	defer enginetest.MustClose(t, e)
	await.True(t, "the topic is reported", func() bool {
		future := e.ClockStatus().Future
		return len(future) == 1 && future[0].Name == "orders" && time.Until(future[0].Newest) > year-time.Hour
	})
	enginetest.NewPeer(t, e).RemoveTopic("orders")
	awaitRetention(t, e, "orders")
	e.ScanForFutureTimestamps()
	await.True(t, "the report ends", func() bool { return len(e.ClockStatus().Future) == 0 })
}

func TestEngine_OpensWithADamagedClockFile(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	enginetest.MustClose(t, enginetest.MustOpen(t, o))
	path := filepath.Join(o.DataDir, engine.ClockFileName)
	if err := os.Truncate(path, 20); err != nil {
		t.Fatal(err)
	}
	enginetest.MustClose(t, enginetest.MustOpen(t, o))
	if _, err := engine.ReadClockFile(path); err != nil {
		t.Errorf("the file was not replaced: %v", err)
	}
}

func TestEngine_WithoutAStoredTimeALongStopDoesNotAgeData(t *testing.T) {
	t.Parallel()
	const stop = 30 * 24 * time.Hour
	then := time.Now().Add(-stop)
	for name, prepare := range map[string]func(o *engine.Options) error{
		"upgrade": func(o *engine.Options) (err error) {
			for _, path := range o.GlobDataFiles("journal/*/*") {
				err = errors.Join(err, os.Chtimes(path, then, then))
			}
			return err
		},
		"restore": func(o *engine.Options) error {
			receipt := fmt.Appendf(nil, `{"backup_created":%q}`, then.Format(time.RFC3339))
			return os.WriteFile(filepath.Join(o.DataDir, engine.RestoreReceipt), receipt, 0o600)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := enginetest.SmallOptions(t.TempDir())
			enginetest.MustClose(t, enginetest.MustOpen(t, o))
			if err := errors.Join(os.Remove(filepath.Join(o.DataDir, engine.ClockFileName)), prepare(&o)); err != nil {
				t.Fatal(err)
			}
			e := enginetest.MustOpen(t, o)
			defer enginetest.MustClose(t, e)
			lag := time.Since(time.UnixMilli(int64(e.WallClock().AgingMs(7 * 24 * time.Hour))))
			if (lag - stop).Abs() > time.Hour {
				t.Errorf("data ages by a time that lags %v, want %v", lag, stop)
			}
		})
	}
}
