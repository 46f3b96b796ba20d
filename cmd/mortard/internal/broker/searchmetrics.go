package broker

import (
	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/net/admin"
)

// searchCounters describes a shard's key indexes and searches.
func searchCounters(s *engine.ShardStats) []admin.Counter {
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
