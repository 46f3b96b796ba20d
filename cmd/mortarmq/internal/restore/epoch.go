package restore

import (
	"math"
	"time"

	"github.com/mortarmq/mortarmq/internal/backup"
	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/wal"
)

// Kafka clients ignore a leader whose epoch is not above those that they have seen. They may have seen later epochs
// than the backup's: from its source, which went on electing leaders, and from an earlier restore of the same backup.
// A restore can ask neither, so it skips more epochs than they can plausibly have used.
const (
	// sourceEpochs are skipped in any case.
	sourceEpochs = backup.SkippedEpochs
	// epochsPerRootSecond times the square root of the backup's age in seconds are skipped too, so that a later restore
	// starts above an earlier one. The root separates restores of a fresh backup that are seconds apart, and yet skips
	// only 180,000 epochs after a year.
	epochsPerRootSecond = 32
	// A restore takes at most one part in epochRangeParts of the epochs that are left below kafkahome.EpochsPerRestore,
	// but at least minSkippedEpochs. Neither a wrong clock nor a long series of restores can then use them up.
	epochRangeParts  = 4
	minSkippedEpochs = 16
)

// MaxAboveEpoch is the highest value of Options.AboveEpoch.
const MaxAboveEpoch = 1_000_000

// lastSkippedEpoch returns the epoch above which the leaders start if the backup is restored at the time now.
func lastSkippedEpoch(m *backup.Manifest, now time.Time) wal.Epoch {
	epoch, age := int64(m.Epoch), max(now.Sub(m.Created), 0)
	wanted := sourceEpochs + int64(epochsPerRootSecond*math.Sqrt(age.Seconds()))
	affordable := max((kafkahome.EpochsPerRestore-epoch)/epochRangeParts, minSkippedEpochs)
	if last := epoch + min(wanted, affordable); last < math.MaxInt32 {
		return wal.Epoch(last)
	}
	return wal.Epoch(m.Epoch)
}
