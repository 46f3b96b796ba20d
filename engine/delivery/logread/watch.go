package logread

// Bounds holds a partition's oldest sequence, its stable end and its last sequence, as a Result reports them.
type Bounds struct{ Oldest, Stable, End uint64 }

// Watcher is a Sink that can make its FETCH a watch. A watch reads no records. It finishes when there are some to
// read, when the partition's bounds have changed, or at its deadline.
type Watcher interface {
	// Watches returns the partition's bounds as the reader last saw them, which makes the FETCH a watch. It returns nil
	// for an ordinary FETCH.
	Watches() *Bounds
}

// isReady reports whether f can stop waiting: there are records to read, or f is a watch whose partition has changed
// its bounds or was deleted.
func (f *fetch) isReady() bool {
	if f.readRequest.From <= f.lastReadableSeq() {
		return true
	}
	return f.knownBounds != nil && (f.partition.topicDeleted || *f.knownBounds != f.bounds())
}

func (f *fetch) bounds() Bounds {
	p := f.partition
	return Bounds{Oldest: uint64(min(p.logStart(), f.readRequest.From)), Stable: uint64(p.StableEnd()),
		End: uint64(p.Last)}
}
