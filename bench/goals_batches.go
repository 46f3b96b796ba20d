package bench

// diskPerPayload is the bytes written to journal and segments per byte of payload.
func diskPerPayload(s *Sample) float64 {
	return (s.PerMessage[journalBytesName] + s.PerMessage[segmentBytesName]) / float64(s.Size)
}

// overRelease is a figure of a standalone mortard divided by the release's.
func overRelease(workload, variant string, size int, f func(*Sample) float64) func(*medians) (float64, bool) {
	return func(m *medians) (float64, bool) {
		return m.of(workload, variant, mortardName, size, f) / m.of(workload, variant, releaseName, size, f), !m.bad
	}
}

// dataPathGoals are the goals for batches, compression and delivery. Of two that are marked "either" and "or", one suffices.
func dataPathGoals() []goal {
	rateOver := func(workload, system string, size int, otherWorkload, otherSystem string) func(*medians) (float64, bool) {
		return func(m *medians) (float64, bool) {
			return m.of(workload, "", system, size, msgsPerSec) / m.of(otherWorkload, "", otherSystem, size, msgsPerSec), !m.bad
		}
	}
	return []goal{
		{what: "either: batch 100B / release", bound: 3, value: overRelease("batch", "", 100, msgsPerSec)},
		{what: "or: batch 100B / disk limit", bound: 0.7, value: rateOver("batch", mortardName, 100, "batch-disk", machineName)},
		{what: "batch 100B / best durable peer", bound: 3, value: func(m *medians) (float64, bool) {
			unbatched := (&medians{list: m.list}).best("publish", "", 100, msgsPerSec) // in case a peer is faster that way
			return m.of("batch", "", mortardName, 100, msgsPerSec) / max(m.best("batch", "", 100, msgsPerSec), unbatched), !m.bad
		}},
		{what: "text with zstd: disk bytes / payload bytes", bound: 0.8, most: true, value: func(m *medians) (float64, bool) {
			return m.of("text", "zstd", mortardName, kib, diskPerPayload), !m.bad
		}},
		{what: "end-to-end CPU 100B / release", bound: 0.35, most: true, value: overRelease("batch-end-to-end", "", 100, cpu)},
		{what: "end-to-end CPU 1KiB / release", bound: 0.7, most: true, value: overRelease("batch-end-to-end", "", kib, cpu)},
		{what: "backlog MB/s / release", bound: 2, value: overRelease("backlog", "group", kib, mbPerSec)},
		{what: "backlog MB/s, Go client / release", bound: 2, value: overRelease("backlog", "Go client", kib, mbPerSec)},
		{what: "backlog CPU / release", bound: 0.5, most: true, value: overRelease("backlog", "group", kib, cpu)},
		{what: "either: 3 nodes, batch 1KiB / release", bound: 1.5, value: rateOver("batch-cluster", cluster, kib, "batch-cluster", releaseName+"-3")},
		{what: "or: 3 nodes, batch 1KiB / disk limit", bound: 0.75, value: rateOver("batch-cluster", cluster, kib, "batch-disk-3", machineName)},
		{what: "single publish p50 / release", bound: 1, most: true, value: overRelease("publish-sync", "", kib, p50)},
		{what: "quiet topic p99 / release", bound: 0.5, most: true, value: overRelease("quiet-topic", "", kib, p99)},
		{what: "4 shards: coordinator's CPU share, %", bound: 5, most: true, count: true, value: func(m *medians) (float64, bool) {
			g := find(m.list, "shards", "", mortardName, kib)
			if g == nil || g.samples[0].Values == nil {
				return 0, false
			}
			return g.spread(value(serialKey)).median, true
		}},
	}
}
