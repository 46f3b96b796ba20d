package replica

// maxCommittedEpochRanges is for how many epochs a log remembers which committed rounds belong to them. That is enough
// to find where a briefly absent follower agrees with this log. The epochs of uncommitted rounds are always remembered.
const maxCommittedEpochRanges = 256

// epochRange is a range of consecutive rounds of one epoch. It ends where the next range begins.
type epochRange struct {
	firstIndex Index
	epoch      Epoch
}

// epochRanges maps the index of a round to its epoch. It forgets the epochs of very old committed rounds.
type epochRanges struct {
	list      []epochRange // ascending in firstIndex and epoch
	lastIndex Index
}

// epochAt returns the epoch of the round at i, or false if i is beyond the end or so old that its epoch is forgotten.
func (r *epochRanges) epochAt(i Index) (Epoch, bool) {
	if i == 0 {
		return 0, true
	}
	if i > r.lastIndex {
		return 0, false
	}
	for k := len(r.list) - 1; k >= 0; k-- {
		if r.list[k].firstIndex <= i {
			return r.list[k].epoch, true
		}
	}
	return 0, false
}

// lastIndexOf returns the last index of epoch e, or false if no range of e is known.
func (r *epochRanges) lastIndexOf(e Epoch) (Index, bool) {
	end := r.lastIndex
	for k := len(r.list) - 1; k >= 0 && r.list[k].epoch >= e; k-- {
		if r.list[k].epoch == e {
			return end, true
		}
		end = r.list[k].firstIndex - 1
	}
	return 0, false
}

// lastEpoch returns the newest round's epoch; 0 if the log is empty.
func (r *epochRanges) lastEpoch() Epoch {
	if len(r.list) == 0 {
		return 0
	}
	return r.list[len(r.list)-1].epoch
}

// appendRound adds a round of epoch e after the last one.
func (r *epochRanges) appendRound(e Epoch) {
	r.lastIndex++
	if len(r.list) == 0 || r.list[len(r.list)-1].epoch != e {
		r.list = append(r.list, epochRange{firstIndex: r.lastIndex, epoch: e})
	}
}

// truncateFrom forgets the rounds at and after from.
func (r *epochRanges) truncateFrom(from Index) {
	r.lastIndex = from - 1
	for len(r.list) > 0 && r.list[len(r.list)-1].firstIndex >= from {
		r.list = r.list[:len(r.list)-1]
	}
}

// dropOldCommittedRanges forgets the oldest epochs of committed rounds once there are more than
// maxCommittedEpochRanges. It always keeps the epoch of the round at the commit index.
func (r *epochRanges) dropOldCommittedRanges(commit Index) {
	old := 0
	for old+1 < len(r.list) && r.list[old+1].firstIndex <= commit {
		old++
	}
	if drop := old - maxCommittedEpochRanges; drop > 0 {
		r.list = append(r.list[:0], r.list[drop:]...)
	}
}
