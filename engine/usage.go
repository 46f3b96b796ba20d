package engine

import (
	"context"
	"math"
	"slices"

	"github.com/mortarmq/mortarmq/engine/coord"
)

// MeasureTopics fills in DiskBytes for topics, which must come from Stats. The stores track the sizes of their files,
// so the only I/O is one lookup for each segment that existed before the broker started. It does nothing in a simulated
// engine.
func (e *Engine) MeasureTopics(ctx context.Context, topics []coord.TopicStats) {
	if len(topics) == 0 || e.opts.Stepped {
		return
	}
	ids := make([]uint16, len(topics))
	var hidden []uint16
	for i := range topics {
		ids[i], topics[i].DiskBytes = topics[i].ID, 0
		for _, part := range topics[i].Parcels {
			if !slices.Contains(hidden, part.Topic) {
				hidden = append(hidden, part.Topic)
			}
		}
	}
	ids = append(ids, hidden...)
	for journal, s := range e.shards {
		sizes := s.TopicDiskBytes(ctx, ids)
		for i := range topics {
			t := &topics[i]
			t.DiskBytes += uint64(sizes[i])
			for _, part := range t.Parcels {
				if part.Journal == journal {
					whole := sizes[len(topics)+slices.Index(hidden, part.Topic)]
					t.DiskBytes += uint64(math.Round(part.Fraction * float64(whole)))
				}
			}
		}
	}
}
