package logread

import "github.com/mortarmq/mortarmq/wal"

// TimeSeeker is a Sink that can make its FETCH a lookup in the time index, which returns no records.
type TimeSeeker interface {
	// SeeksTime returns the lookup, which receives the result, or nil for an ordinary FETCH.
	SeeksTime() *wal.TimeLookup
}

// beginTimeLookup makes f a lookup if its sink asks for one. One that ends without a read has ruled out nothing.
func (f *fetch) beginTimeLookup() {
	if seeker, ok := f.sink.(TimeSeeker); ok && seeker.SeeksTime() != nil {
		f.timeResult = seeker.SeeksTime()
		f.timeResult.Begin(f.read.From)
		f.read.Times = new(*f.timeResult) // the store may still be using it after the fetch was refused
	}
}
