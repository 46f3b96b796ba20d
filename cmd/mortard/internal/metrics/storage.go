package metrics

import (
	"maps"
	"slices"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/net/admin"
	"github.com/mortarmq/mortarmq/ring"
)

// Damage describes the partitions that are quarantined or have lost messages.
func Damage(quarantined, withLosses int) []admin.Counter {
	return []admin.Counter{
		gauge("mortarmq_quarantined", int64(quarantined),
			"Partitions, or the metadata, that are not served because their files are damaged."),
		gauge("mortarmq_partitions_with_lost_messages", int64(withLosses),
			"Partitions that are known to have lost compacted or delayed messages; 0 on a follower."),
	}
}

// DiskFull describes the disk of a standalone broker.
func DiskFull(full bool) admin.Counter {
	return boolGauge("mortarmq_disk_full", full, "1 while the node's disk is too full to accept messages. "+
		"The leader reports all nodes; a standalone broker omits the peer label.")
}

// Device describes the space of one device.
func Device(d admin.Device) []admin.Counter {
	list := []admin.Counter{
		gauge("mortarmq_device_free_bytes", int64(d.FreeBytes),
			"Free bytes of a device, which is named by the directory of its first shard."),
		gauge("mortarmq_device_shards", int64(len(d.Shards)), "Shards on the device."),
		boolGauge("mortarmq_device_full", d.Full, "1 while the device is too full to accept messages."),
	}
	for i := range list {
		list[i].Dir = d.Dir
	}
	return list
}

// Shard describes one shard.
func Shard(shard string, s *port.ShardStats) []admin.Counter {
	list := []admin.Counter{
		{Name: "mortarmq_shard_rounds_total", Help: "Rounds (group-commit batches) committed to the journal.", Value: float64(s.Rounds)},
		{Name: "mortarmq_shard_rounds_held_total", Value: float64(s.HeldRounds),
			Help: "Times that waiting ACKs joined the round of a publish or another write."},
		{Name: "mortarmq_shard_records_total", Help: "Records committed, including ledger and metadata records. Divide by rounds for the batch size.", Value: float64(s.Records)},
		{Name: "mortarmq_shard_round_bytes_total", Help: "Bytes of committed rounds, padding included.", Value: float64(s.RoundBytes)},
		{Name: "mortarmq_shard_written_once_bytes_total", Value: float64(s.WrittenOnceBytes),
			Help: "Bytes of records that reached their segments without a second write."},
		{Name: "mortarmq_shard_duplicates_total", Help: "Resent publishes that were deduplicated.", Value: float64(s.Duplicates)},
		{Name: "mortarmq_shard_producers_evicted_total", Help: "Producer deduplication windows evicted at the 32 MiB limit. A resend by such a producer may be stored twice.", Value: float64(s.Evicted)},
		{Name: "mortarmq_shard_refused_total", Help: "Publishes refused with an error.", Value: float64(s.Refused)},
		{Name: "mortarmq_shard_queued_bytes", Help: "Bytes of publishes queued for the shard. Above 64 MiB, the topics that hold the most get 0x4001.", Gauge: true, Value: float64(s.QueuedBytes)},
		{Name: "mortarmq_shard_pending_bytes", Help: "Committed bytes that await segment writeback. Publishers wait above half of memory_bytes.", Gauge: true, Value: float64(s.PendingBytes)},
		{Name: "mortarmq_shard_removal_pending_bytes", Gauge: true, Value: float64(s.TrashBytes),
			Help: "Bytes of deleted or expired files that are being freed gradually, to keep commits fast."},
		{Name: "mortarmq_shard_memory_bytes", Help: "Off-heap memory in use: at most memory_bytes.", Gauge: true, Value: float64(s.MemoryBytes)},
	}
	list = append(list, []admin.Counter{
		{Name: "mortarmq_scrub_bytes_total", Help: "Bytes verified by the background scrubber.", Value: float64(s.Scrub.Bytes)},
		{Name: "mortarmq_scrub_damaged_total", Help: "Corrupt or missing files found by the scrubber.", Value: float64(s.Scrub.Damaged)},
		{Name: "mortarmq_scrub_failed_total", Help: "Files that the scrubber could not read.", Value: float64(s.Scrub.Failed)},
	}...)
	if s.FreeBytes >= 0 {
		list = append(list, admin.Counter{Name: "mortarmq_shard_free_bytes", Gauge: true, Value: float64(s.FreeBytes),
			Help: "Free bytes of the file system, including those that await removal."})
	}
	for _, reason := range slices.Sorted(maps.Keys(s.RoundsByFlushReason)) {
		list = append(list, admin.Counter{
			Name: "mortarmq_shard_rounds_written_total", Reason: reason, Value: float64(s.RoundsByFlushReason[reason]),
			Help: "Rounds written: inline by the receiving thread, or else by the shard for this reason.",
		})
	}
	list = append(list, searchCounters(s)...)
	list = append(list, ringCounters("commit", &s.CommitRing)...)
	list = append(list, ringCounters("store", &s.StoreRing)...)
	for i := range list {
		list[i].Shard = shard
	}
	return list
}

func ringCounters(name string, r *ring.Stats) []admin.Counter {
	prefix := "mortarmq_" + name + "_ring_"
	return []admin.Counter{
		{Name: prefix + "syscalls_total", Help: "System calls for disk I/O.", Value: float64(r.Syscalls)},
		{Name: prefix + "sqes_total", Help: "Entries submitted to io_uring.", Value: float64(r.SQEs)},
		{Name: prefix + "flushes_total", Help: "Successful flushes.", Value: float64(r.Flushes)},
		{Name: prefix + "read_bytes_total", Help: "Bytes read.", Value: float64(r.BytesRead)},
		{Name: prefix + "written_bytes_total", Help: "Bytes written.", Value: float64(r.BytesWritten)},
	}
}

// searchCounters describes a shard's key indexes and searches.
func searchCounters(s *port.ShardStats) []admin.Counter {
	return []admin.Counter{
		{Name: "mortarmq_key_index_entries_total", Help: "Keys and message ids added to indexes.", Value: float64(s.Keys.Entries)},
		{Name: "mortarmq_key_index_written_bytes_total", Help: "Bytes written to key index files.", Value: float64(s.Keys.WrittenBytes)},
		{Name: "mortarmq_key_index_rebuilds_total", Help: "Key index files that were found unusable and are rebuilt.", Value: float64(s.Keys.Rebuilds)},
		{Name: "mortarmq_key_index_pending_segments", Help: "Segments whose key index is still to be built or checked. Searches scan what is missing.", Gauge: true, Value: float64(s.Keys.PendingSegments)},
		{Name: "mortarmq_key_index_memory_bytes", Help: "Memory of index entries that are not in a file yet.", Gauge: true, Value: float64(s.Keys.MemoryBytes)},
		{Name: "mortarmq_search_queries_total", Help: "QUERY requests. A find sends at least one per partition.", Value: float64(s.Searches.Queries)},
		{Name: "mortarmq_search_traces_total", Help: "TRACE requests.", Value: float64(s.Searches.Traces)},
		{Name: "mortarmq_search_scanned_messages_total", Help: "Messages that queries read because no index covered them.", Value: float64(s.Searches.ScannedMessages)},
		{Name: "mortarmq_search_examined_bytes_total", Help: "Bytes of messages that queries and traces examined.", Value: float64(s.Searches.ExaminedBytes)},
	}
}
