package coord

import "github.com/mortarmq/mortarmq/engine/port"

// SearchStats counts the message searches in one journal's partitions since the broker started.
type SearchStats = port.SearchStats

// SearchStats returns a journal's counters. Any goroutine may call it.
func (c *Coordinator) SearchStats(journal int) SearchStats {
	return SearchStats(c.loops.Loops()[journal].SearchStats())
}
