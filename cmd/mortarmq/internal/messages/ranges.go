package messages

// maxRanges bounds the memory of a set. Gaps come only from redeliveries and other members.
const maxRanges = 4096

// ranges is a set of sequences, kept as sorted runs.
type ranges struct{ runs []seqRange }

type seqRange struct{ first, last uint64 }

// add puts seq into the set and reports whether it is new. Beyond maxRanges the lowest run is forgotten.
func (r *ranges) add(seq uint64) bool {
	i := len(r.runs)
	for i > 0 && r.runs[i-1].first > seq {
		i--
	}
	// runs[i-1] is the last one that starts at or before seq
	if i > 0 && seq <= r.runs[i-1].last {
		return false
	}
	joinsLower := i > 0 && r.runs[i-1].last+1 == seq
	joinsUpper := i < len(r.runs) && seq+1 == r.runs[i].first
	switch {
	case joinsLower && joinsUpper:
		r.runs[i-1].last = r.runs[i].last
		r.runs = append(r.runs[:i], r.runs[i+1:]...)
	case joinsLower:
		r.runs[i-1].last = seq
	case joinsUpper:
		r.runs[i].first = seq
	default:
		r.runs = append(r.runs, seqRange{})
		copy(r.runs[i+1:], r.runs[i:])
		r.runs[i] = seqRange{seq, seq}
		if len(r.runs) > maxRanges {
			r.runs = append(r.runs[:0], r.runs[1:]...)
		}
	}
	return true
}

// remove takes gone out of the set.
func (r *ranges) remove(gone seqRange) {
	rest := make([]seqRange, 0, len(r.runs)+1)
	for _, run := range r.runs {
		if run.first < gone.first {
			rest = append(rest, seqRange{run.first, min(run.last, gone.first-1)})
		}
		if run.last > gone.last {
			rest = append(rest, seqRange{max(run.first, gone.last+1), run.last})
		}
	}
	r.runs = rest
}
