package metadata

// ClonePartitions raises a topic's partition count while the state is being restored from a backup. Each new partition
// p begins where partition p modulo the old count does. The topic must have no groups.
//
// The result is that of a topic that was created with so many partitions, so it needs no feature level.
func (s *State) ClonePartitions(t *Topic, partitions uint16) {
	if t.Trimmed() {
		for p := t.Partitions; p < partitions; p++ {
			t.firstSeqByPartition = append(t.firstSeqByPartition, t.firstSeqByPartition[p%t.Partitions])
		}
	}
	s.partitionCount += int(partitions - t.Partitions)
	t.Partitions = partitions
}
