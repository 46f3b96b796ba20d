package messages

import (
	"slices"
	"sort"
)

// maxRanges bounds the memory of a set. In a compacted topic, each message may be a run of its own.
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
			r.runs = r.runs[1:]
		}
	}
	return true
}

// remove takes gone out of the set. Removing the lowest runs, as ACKs mostly do, moves none of the others.
func (r *ranges) remove(gone seqRange) {
	from := sort.Search(len(r.runs), func(i int) bool { return r.runs[i].last >= gone.first })
	end := sort.Search(len(r.runs), func(i int) bool { return r.runs[i].first > gone.last })
	if from == end {
		return
	}
	rest := make([]seqRange, 0, 2)
	if first := r.runs[from].first; first < gone.first {
		rest = append(rest, seqRange{first, gone.first - 1})
	}
	if last := r.runs[end-1].last; last > gone.last {
		rest = append(rest, seqRange{gone.last + 1, last})
	}
	if from == 0 && len(rest) == 0 {
		r.runs = r.runs[end:]
		return
	}
	r.runs = slices.Replace(r.runs, from, end, rest...)
}
