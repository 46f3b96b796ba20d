package restore

import (
	"math"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/backup"
	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/wal"
)

const day = 24 * time.Hour

func skippedAfter(epoch wal.Epoch, age time.Duration) wal.Epoch {
	created := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	return lastSkippedEpoch(&backup.Manifest{Epoch: uint32(epoch), Created: created}, created.Add(age)) - epoch
}

func TestEpoch_GrowsWithTheBackupsAgeWithinLimits(t *testing.T) {
	for name, c := range map[string]struct {
		epoch wal.Epoch
		age   time.Duration
		want  wal.Epoch
	}{
		"a fresh backup":             {2, 0, 1024},
		"a clock that is behind":     {2, -day, 1024},
		"an hour":                    {2, time.Hour, 2944},
		"a day":                      {2, day, 10430},
		"a clock that is far ahead":  {0, 100 * 365 * day, kafkahome.EpochsPerRestore / 4},
		"few epochs are left":        {kafkahome.EpochsPerRestore - 400, day, 100},
		"none are left":              {kafkahome.EpochsPerRestore + 5, day, 16},
		"the end of Kafka's numbers": {math.MaxInt32 - 3, day, 0},
	} {
		if got := skippedAfter(c.epoch, c.age); got != c.want {
			t.Errorf("%s: %d epochs are skipped, want %d", name, got, c.want)
		}
	}
}

func TestEpoch_ASecondRestoreStartsAboveTheFirstOnesLeaders(t *testing.T) {
	const leaders = 5
	for age, pause := range map[time.Duration]time.Duration{
		time.Second: time.Second, time.Hour: 30 * time.Second, day: 2 * time.Minute, 30 * day: 10 * time.Minute,
	} {
		if first, second := skippedAfter(7, age), skippedAfter(7, age+pause); second < first+leaders {
			t.Errorf("a backup of age %v skips %d epochs, and %v later %d", age, first, pause, second)
		}
	}
}

func TestEpoch_ManyRestoresInARowStayInASecondarysRange(t *testing.T) {
	for age, restores := range map[time.Duration]int{time.Minute: 800, day: 110, 365 * day: 30} {
		epoch := wal.Epoch(1)
		for range restores {
			epoch += skippedAfter(epoch, age) + 1
		}
		if epoch >= kafkahome.EpochsPerRestore {
			t.Errorf("%d restores of backups of age %v reach epoch %d", restores, age, epoch)
		}
	}
}
