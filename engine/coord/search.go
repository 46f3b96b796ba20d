package coord

// SearchStats counts the searches in one journal's partitions since the start.
type SearchStats struct {
	// Queries and Traces are accepted QUERY and TRACE requests.
	Queries, Traces uint64
	// ScannedMessages were read by queries because no index covered them.
	// ExaminedBytes were read or decompressed by both.
	ScannedMessages, ExaminedBytes uint64
}

// SearchStats returns a journal's counters. Any goroutine may call it.
func (c *Coordinator) SearchStats(journal int) SearchStats {
	return SearchStats(c.loops.Loops()[journal].SearchStats())
}
