package shard

// FutureDatedPartition is a partition whose newest timestamp is in the future. Timestamps never decrease, so every new
// message gets that timestamp too.
type FuturePartition struct {
	Topic, Partition uint16
	NewestMs         uint64
}

// FindFutureDated calls found, on the shard's goroutine, with the partitions whose newest timestamp is after limitMs.
// If the shard has closed, found is never called. Any goroutine may call FindFutureDated.
func (s *Shard) FindFuture(limitMs uint64, found func([]FuturePartition)) {
	s.post(func() {
		var list []FuturePartition
		for _, partitions := range s.partitionsByTopic {
			for _, p := range partitions {
				if p != nil && p.lastTimestampMs > limitMs {
					list = append(list, FuturePartition{p.stream.Topic, p.stream.Partition, p.lastTimestampMs})
				}
			}
		}
		found(list)
	})
}
