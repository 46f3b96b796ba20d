package metrics

import (
	"github.com/mortarmq/mortarmq/internal/headroom"
	"github.com/mortarmq/mortarmq/net/admin"
)

// Headroom describes the memory that is left for new topics and groups.
func Headroom(gate *headroom.Gate) []admin.Counter {
	freeBytes, refusals := gate.Stats()
	return []admin.Counter{
		gauge("mortarmq_memory_headroom_bytes", freeBytes, "Heap that is left for new topics, partitions and groups."),
		counter("mortarmq_memory_creations_refused_total", refusals,
			"Topics, partitions, groups and members that were refused for lack of memory."),
	}
}
