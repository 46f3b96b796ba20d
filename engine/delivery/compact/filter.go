package compact

import "slices"

const (
	fingerprintBytes = 5
	// maxFingerprintsPerJournal is how many messages of one journal may have a fingerprint. It limits the memory of the
	// journal's filters to 64 MiB.
	maxFingerprintsPerJournal = 64 << 20 / fingerprintBytes
	// lookupsPerFilterSearch is the approximate cost of one binary search of a keyFilter, measured in keyTable probes.
	lookupsPerFilterSearch = 8
)

// keyFilter holds the sorted fingerprints (40-bit hashes) of a parcel's keys. A compaction pass uses it to avoid
// reading a parcel that has none of the keys being compacted. It exists only in memory. A false match costs a read, but
// removes no message.
type keyFilter struct {
	// Each 40-bit fingerprint is split into its upper 32 bits and its lower 8 bits.
	highBits []uint32
	lowBits  []uint8
}

func (f *keyFilter) fingerprintAt(i int) uint64 {
	return uint64(f.highBits[i])<<8 | uint64(f.lowBits[i])
}

func (f *keyFilter) has(fingerprint uint64) bool {
	i, _ := slices.BinarySearch(f.highBits, uint32(fingerprint>>8))
	for i < len(f.highBits) && f.fingerprintAt(i) < fingerprint {
		i++
	}
	return i < len(f.highBits) && f.fingerprintAt(i) == fingerprint
}

// mayOverlapKeys reports whether the parcel may have one of the keys in t. The result probes is an upper estimate of
// the work done, measured in lookups in a keyTable.
func (f *keyFilter) mayOverlapKeys(t *keyTable) (_ bool, probes int) {
	if probes = len(t.entries) * lookupsPerFilterSearch; probes < len(f.highBits) {
		return slices.ContainsFunc(t.entries, func(e keyEntry) bool { return f.has(e.digest.fingerprint()) }), probes
	}
	for i := range f.highBits {
		if t.hasFingerprint(f.fingerprintAt(i)) {
			return true, i + 1
		}
	}
	return false, len(f.highBits)
}

// filterCache builds the filters of parcels until it reaches its memory limit. It evicts nothing: every pass visits all
// parcels in the same order, so eviction would not raise the hit rate.
type filterCache struct {
	// fingerprintCapacityLeft is how many more fingerprints fit in the memory limit.
	fingerprintCapacityLeft int
	scratchFingerprints     []uint64 // scratch space for build
}

// build creates the filter of a parcel, unless the parcel has one or the memory limit would be exceeded. If the records
// are malformed, the parcel gets no filter, and the next pass that reads it reports the error.
func (fs *filterCache) build(pc *parcel, records []byte, d *recordDecoder) {
	if pc.filter != nil || pc.messageCount > fs.fingerprintCapacityLeft {
		return
	}
	fs.scratchFingerprints = fs.scratchFingerprints[:0]
	err := d.forEachMessageInRecords(records, func(m *message) {
		if m.Key != nil {
			key := digestOf(m.Key)
			fs.scratchFingerprints = append(fs.scratchFingerprints, key.fingerprint())
		}
	})
	if err != nil {
		return
	}
	slices.Sort(fs.scratchFingerprints)
	f := &keyFilter{make([]uint32, len(fs.scratchFingerprints)), make([]uint8, len(fs.scratchFingerprints))}
	for i, fingerprint := range fs.scratchFingerprints {
		f.highBits[i], f.lowBits[i] = uint32(fingerprint>>8), uint8(fingerprint)
	}
	pc.filter, fs.fingerprintCapacityLeft = f, fs.fingerprintCapacityLeft-pc.messageCount
}

func (fs *filterCache) release(pc *parcel) {
	if pc.filter != nil {
		pc.filter, fs.fingerprintCapacityLeft = nil, fs.fingerprintCapacityLeft+pc.messageCount
	}
}
