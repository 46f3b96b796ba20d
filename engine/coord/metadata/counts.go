package metadata

// Counts are the numbers from which the memory for a broker's topics and groups follows.
type Counts struct {
	Topics, Groups int
	// GroupPartitions sums the partitions of all groups, and Cursors their cursors; see Group.Cursors.
	GroupPartitions, Cursors int
}

// Counts returns the totals of the state, in constant time.
func (s *State) Counts() Counts {
	return Counts{
		Topics: len(s.topics), Groups: len(s.groups), GroupPartitions: s.groupPartitionCount, Cursors: s.cursorCount,
	}
}
