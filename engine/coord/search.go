package coord

import "github.com/mortarmq/mortarmq/engine/port"

// SearchStats returns a journal's counters. Any goroutine may call it.
func (c *Coordinator) SearchStats(journal int) port.SearchStats {
	return port.SearchStats(c.loops.Loops()[journal].SearchStats())
}
