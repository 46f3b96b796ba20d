package journal

// SealRound is like Seal but returns the round, so that the caller can replicate it before it is durable. It returns
// nil if CanSeal is false. The round is immutable and borrowed: to keep it, call Retain before polling the disk.
func (j *Journal) SealRound() *Round {
	if j.Seal() == 0 {
		return nil
	}
	return *j.unflushed.Back()
}

// Discard drops the unsealed round, for example a replicated payload that the caller has rejected.
func (j *Journal) Discard() {
	if j.gatheringRound != nil {
		j.gatheringRound.Release()
		j.gatheringRound = nil
	}
}

// GatheredPosition returns the log position of the unsealed round, as set by Stamp or AppendPayload, or zero if it has
// none.
func (j *Journal) GatheredPosition() LogPosition {
	if j.gatheringRound == nil {
		return LogPosition{}
	}
	return j.gatheringRound.position
}
