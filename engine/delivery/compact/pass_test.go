package compact

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/wal"
)

// scaledLimits has memory for a thousandth of the usual keys.
var scaledLimits = sizeLimits{
	targetParcelBytes: 8 << 10, maxParcels: 1 << 18, maxKeys: maxKeys / 1000, spillBucketCount: 16,
	maxFingerprints: maxFingerprintsPerJournal / 1000,
}

func ascending(i int) int { return i }

func TestPass_WorkIsLinear(t *testing.T) {
	for name, work := range map[string]func(r *rig, keys int) int{
		"new keys": func(r *rig, keys int) int {
			r.publish(keys, ascending)
			return r.compact()
		},
		"new keys in many passes": func(r *rig, keys int) (work int) {
			r.store.filters.fingerprintCapacityLeft = keys
			for from := 0; from < keys; from += 500 {
				r.publish(500, func(i int) int { return from + i })
				work += r.compact()
			}
			return work
		},
		"every key again, scattered": func(r *rig, keys int) int {
			r.publish(keys, ascending)
			work := r.compact()
			r.publish(keys, func(i int) int { return i * 7919 % keys })
			return work + r.compact()
		},
	} {
		t.Run(name, func(t *testing.T) {
			base := work(newRig(t, scaledLimits), 1000)
			for _, factor := range []int{10, 40} {
				r := newRig(t, scaledLimits)
				ratio := float64(work(r, 1000*factor)) / float64(base)
				t.Logf("%d times the keys: %.1f times the bytes", factor, ratio)
				if ratio > 1.3*float64(factor) {
					t.Error("that is more than linear")
				}
				r.verify()
			}
		})
	}
}

func TestPass_OneMessageCostsAFewParcels(t *testing.T) {
	r := newRig(t, scaledLimits)
	r.publish(10_000, ascending)
	r.compact()
	for range 2 {
		for _, key := range []int{20_000, 5000, ^77} {
			r.publish(1, func(int) int { return key })
			if work := r.compact(); work > 6*scaledLimits.targetParcelBytes {
				t.Errorf("key %d cost %d bytes", key, work)
			}
		}
		r.restart()
		r.publish(1, ascending)
		r.compact() // which rebuilds the filters
	}
	before := len(r.part.parcels)
	for i := range 30 {
		r.publish(1, func(int) int { return 30_000 + i })
		r.compact()
	}
	if added := len(r.part.parcels) - before; added > 2 {
		t.Errorf("30 messages have added %d parcels", added)
	}
	r.verify()
}

func TestPass_ParcelsWithoutFiltersAreRereadSlowly(t *testing.T) {
	l := scaledLimits
	l.maxFingerprints = 0
	r := newRig(t, l)
	r.publish(10_000, ascending)
	r.compact()
	began, before := r.now, r.read
	for range 100 {
		r.publish(1, ascending)
		r.now += 50 * time.Millisecond
		r.check()
		r.settle()
	}
	if rate := float64(r.read-before) / (r.now - began).Seconds(); rate > 1.1*rereadBytesPerSecond ||
		r.part.completedPassCount < 3 {
		t.Errorf("%d passes have read %.0f bytes a second", r.part.completedPassCount, rate)
	}
}

func TestPass_KeepsTheStateThroughCrashesAndFullDisks(t *testing.T) {
	var spills, borrowed int
	for seed := range uint64(40) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r, rng := newRig(t, tinyLimits), rand.New(rand.NewPCG(seed, 0))
			keys := 10 + rng.IntN(400)
			r.refuses = func() bool { return rng.IntN(300) == 0 }
			for range 25 {
				r.publish(rng.IntN(1<<rng.IntN(11)), func(int) int { return rng.IntN(keys) ^ -(rng.IntN(5) / 4) })
				r.setRoom([]int64{-1, 50 << 10, 400 << 10, port.AssumedFreeBytes}[rng.IntN(4)], 128<<10)
				r.now += time.Duration(rng.IntN(rigTombstoneMs)) * time.Millisecond
				for r.check(); r.turn(); {
					if n := rng.IntN(1000); n == 0 {
						r.restart()
					} else if n < 30 {
						r.tidy()
					}
				}
				if errors.Is(r.part.lastErr, wal.ErrCorrupt) {
					t.Fatal(r.part.lastErr)
				}
				r.verify()
				if r.space.BytesForMessages < -1 {
					borrowed++
				}
			}
			r.setRoom(port.AssumedFreeBytes, 0)
			r.compact()
			r.verify()
			r.part.DropAllParcels()
			if r.store.filters.fingerprintCapacityLeft != tinyLimits.maxFingerprints {
				t.Errorf("without parcels, %d filter entries are free", r.store.filters.fingerprintCapacityLeft)
			}
			spills += r.spills
		})
	}
	if spills == 0 || borrowed == 0 {
		t.Errorf("%d scratch records, and %d passes in the reserve", spills, borrowed)
	}
}

func TestPass_OnAFullDisk(t *testing.T) {
	const reserve, messages = 64 << 10, 6000
	for name, c := range map[string]struct {
		keyOf func(int) int
		// left is the most messages that may stay uncompacted.
		left uint64
	}{
		"ten keys":                          {func(i int) int { return i % 10 }, 0},
		"more survivors than fit in a step": {func(i int) int { return i / 5 }, 0},
		"more keys than fit in memory":      {func(i int) int { return i % 2000 }, 2000},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, scaledLimits)
			r.publish(messages, c.keyOf)
			for range 20 {
				r.setRoom(-1, reserve) // producers take whatever is freed
				r.check()
				r.settle()
			}
			r.verify()
			if r.part.uncompactedMessageCount() > c.left {
				t.Errorf("%d messages remain: %v", r.part.uncompactedMessageCount(), r.part.lastErr)
			}
		})
	}
	t.Run("nothing to gain", func(t *testing.T) {
		r := newRig(t, scaledLimits)
		r.publish(messages, ascending)
		r.setRoom(-1, reserve)
		r.check()
		r.settle()
		if r.written > 0 || !errors.Is(r.part.CheckStall().Err, errNoSpace) {
			t.Errorf("wrote %d bytes, and reports %+v", r.written, r.part.CheckStall())
		}
	})
	t.Run("of other nodes", func(t *testing.T) {
		r := newRig(t, scaledLimits)
		r.publish(messages, func(i int) int { return i / 5 })
		for term := 1; term <= 2; term++ {
			for range 10 {
				r.space = port.DiskSpace{BytesForMessages: -1, BytesForReclaiming: reserve / 2, PeersFull: true}
				r.check()
				r.settle()
			}
			r.now += reserveRecoveryTime
			if r.written <= (term-1)*reserve/2 || r.written > term*reserve/2 {
				t.Errorf("wrote %d bytes in %d terms", r.written, term)
			}
		}
	})
}

func TestTidy_MovesAParcelThatKeepsGarbageOnAFullDisk(t *testing.T) {
	r := newRig(t, scaledLimits)
	r.publish(63+2000, ascending)
	r.compact()
	garbageEnd := r.logs[rigStore].Last
	r.publish(4000, func(i int) int { return 70 + i })
	r.compact()
	r.setRoom(-1, 64<<10)
	r.tidy()
	r.settle()
	r.tidy()
	if r.logs[rigStore].First <= garbageEnd || r.space.BytesForMessages == -1 {
		t.Errorf("the store begins at %d, with garbage up to %d and %+v", r.logs[rigStore].First, garbageEnd, r.space)
	}
	r.verify()
}

func TestStore_NeverReadsTheRecordThatReusesALostOnesSequence(t *testing.T) {
	r := newRig(t, scaledLimits)
	r.publish(5, ascending)
	r.compact()
	twin := r.part.parcels[0]
	twin.topic++
	r.logs[rigStore].Last = 0
	r.restart()
	r.store.writeParcel(twin, r.records[rigTopic][1], nil, false, func(error) {})
	r.settle()
	if r.logs[rigStore].Last != 1 {
		t.Fatal("the sequence was not reused")
	}
	for range 2 {
		reported := r.part.DamageStall().Cause == CauseFailure
		if _, err := r.fetch(1); !reported || !errors.Is(err, wal.ErrCorrupt) {
			t.Errorf("reported: %v; a read: %v", reported, err)
		}
		r.restart()
	}
}

func TestPartition_DropsWhatPrecedesItsStart(t *testing.T) {
	r := newRig(t, scaledLimits)
	r.publish(1000, ascending)
	r.compact()
	r.setRoom(-1, 0)
	r.logs[rigTopic].RemovedBefore = 501
	r.part.DropParcelsBeforeLogStart()
	r.settle()
	first, n := r.part.parcels[0], r.part.CountSurvivorsBefore(601)
	if first.first > 501 || first.last < 501 || n != 100 || ParcelRowCount(r) != len(r.part.parcels) {
		t.Errorf("%d rows begin with %+v; %d survivors", ParcelRowCount(r), first, n)
	}
}
