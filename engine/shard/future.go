package shard

// FutureDatedPartition is a partition whose newest timestamp is in the future. Timestamps never decrease, so every new
// message gets that timestamp too.
type FutureDatedPartition struct {
	Topic, Partition  uint16
	NewestTimestampMs uint64
}

// FindFutureDated calls found, on the shard's goroutine, with the partitions whose newest timestamp is after limitMs.
// If the shard has closed, found is never called. Any goroutine may call FindFutureDated.
func (s *Shard) FindFutureDated(limitMs uint64, found func([]FutureDatedPartition)) {
	s.post(func() {
		var list []FutureDatedPartition
		for p := range s.partitions.all() {
			if p.lastTimestampMs > limitMs {
				list = append(list, FutureDatedPartition{p.stream.Topic, p.stream.Partition, p.lastTimestampMs})
			}
		}
		found(list)
	})
}
