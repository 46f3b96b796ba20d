package client

import (
	"cmp"
	"fmt"
	"slices"
)

// expandRanges returns the options that o.Ranges stands for, with the ranges sorted by partition.
func (o ReaderOptions) expandRanges() (ReaderOptions, error) {
	if len(o.Ranges) == 0 {
		return o, nil
	}
	out := ReaderOptions{StopAtEnd: true, Ranges: slices.Clone(o.Ranges), GroupCopies: o.GroupCopies}
	slices.SortFunc(out.Ranges, func(a, b PartitionRange) int { return cmp.Compare(a.Partition, b.Partition) })
	for i, r := range out.Ranges {
		if i > 0 && r.Partition == out.Ranges[i-1].Partition {
			return o, fmt.Errorf("partition %d has more than one range: give at most one", r.Partition)
		}
		out.Partitions = append(out.Partitions, r.Partition)
	}
	return out, nil
}

// rangeOf returns the element of o.Ranges for a partition. o must be a result of expandRanges.
func (o ReaderOptions) rangeOf(partition uint16) (PartitionRange, bool) {
	i, ok := slices.BinarySearchFunc(o.Ranges, partition, func(r PartitionRange, p uint16) int {
		return cmp.Compare(r.Partition, p)
	})
	if !ok {
		return PartitionRange{}, false
	}
	return o.Ranges[i], true
}
