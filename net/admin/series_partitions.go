package admin

import (
	"iter"
	"maps"
	"slices"
	"strconv"

	dto "github.com/prometheus/client_model/go"

	"github.com/mortarmq/mortarmq/engine/coord"
)

// partitionValues has the metrics of each partition.
var partitionValues = map[metric]func(*coord.PartitionStats) uint64{
	partitionDepth: func(p *coord.PartitionStats) uint64 { return p.Depth },
	partitionFirst: func(p *coord.PartitionStats) uint64 { return p.FirstSeq },
	partitionLast:  func(p *coord.PartitionStats) uint64 { return p.LastSeq },
}

// partitionsByTopic yields the series of partitions straight from a snapshot. An empty partition costs the broker no
// memory, so even a small one can have a million.
type partitionsByTopic map[string][]coord.PartitionStats

// add keeps a topic's partitions, unless it has those of a topic with that name.
func (p partitionsByTopic) add(t *coord.TopicStats) {
	if p[t.Name] == nil && len(t.Parts) > 0 {
		p[t.Name] = t.Parts
	}
}

func (p partitionsByTopic) series(m metric) iter.Seq[*dto.Metric] {
	valueOf := partitionValues[m]
	return func(yield func(*dto.Metric) bool) {
		for _, topic := range slices.Sorted(maps.Keys(p)) {
			for i, stats := range p[topic] {
				if !yield(m.column.newSeries(&labelTuple{strconv.Itoa(i), topic}, float64(valueOf(&stats)))) {
					return
				}
			}
		}
	}
}
