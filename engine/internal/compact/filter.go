package compact

import "slices"

const (
	fingerprintBytes = 5
	// maxFilteredMessages bounds the filters of a journal at 64 MiB.
	maxFilteredMessages = 64 << 20 / fingerprintBytes
	// searchCost is about how many probes of a keyTable take as long as one search of a filter.
	searchCost = 8
)

// filter has the sorted fingerprints of a parcel's keys, so that a pass need not read a parcel that it cannot change.
// It exists only in memory. A false match costs a read and removes nothing.
type filter struct {
	high []uint32
	low  []uint8
}

func (f *filter) at(i int) uint64 { return uint64(f.high[i])<<8 | uint64(f.low[i]) }

func (f *filter) has(fingerprint uint64) bool {
	i, _ := slices.BinarySearch(f.high, uint32(fingerprint>>8))
	for i < len(f.high) && f.at(i) < fingerprint {
		i++
	}
	return i < len(f.high) && f.at(i) == fingerprint
}

// overlaps reports whether the parcel may have a key of t. probes bounds the work that this took.
func (f *filter) overlaps(t *keyTable) (_ bool, probes int) {
	if probes = len(t.entries) * searchCost; probes < len(f.high) {
		return slices.ContainsFunc(t.entries, func(e keyEntry) bool { return f.has(e.key.fingerprint()) }), probes
	}
	for i := range f.high {
		if t.hasFingerprint(f.at(i)) {
			return true, i + 1
		}
	}
	return false, len(f.high)
}

// filterCache builds the filters of parcels until it reaches its memory limit. Nothing is evicted, because passes visit
// parcels in cycles.
type filterCache struct {
	// freeMessages is how many more messages may get a fingerprint.
	freeMessages int
	sorted       []uint64 // reused
}

// build gives a parcel its filter, if it has none and that fits. Malformed records get none, and fail their next pass.
func (fs *filterCache) build(pc *parcel, records []byte, d *decoder) {
	if pc.filter != nil || pc.messages > fs.freeMessages {
		return
	}
	fs.sorted = fs.sorted[:0]
	err := d.forEachInRecords(records, func(m *message) {
		if m.Key != nil {
			key := digestOf(m.Key)
			fs.sorted = append(fs.sorted, key.fingerprint())
		}
	})
	if err != nil {
		return
	}
	slices.Sort(fs.sorted)
	f := &filter{make([]uint32, len(fs.sorted)), make([]uint8, len(fs.sorted))}
	for i, fingerprint := range fs.sorted {
		f.high[i], f.low[i] = uint32(fingerprint>>8), uint8(fingerprint)
	}
	pc.filter, fs.freeMessages = f, fs.freeMessages-pc.messages
}

func (fs *filterCache) release(pc *parcel) {
	if pc.filter != nil {
		pc.filter, fs.freeMessages = nil, fs.freeMessages+pc.messages
	}
}
