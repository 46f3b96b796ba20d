package logread

import "github.com/mortarmq/mortarmq/wal"

// TimeSeeker is a Sink that can make its FETCH a lookup in the time index, which returns no records.
type TimeSeeker interface {
	// SeeksTime returns the time lookup to perform, or nil for an ordinary FETCH. The Fetcher stores the result in that
	// lookup.
	SeeksTime() *wal.TimeLookup
}

// beginTimeLookup turns f into a lookup in the time index if its sink asks for one. It initializes the result so that
// it skips no messages, in case the fetch ends without a read.
func (f *fetch) beginTimeLookup() {
	if seeker, ok := f.sink.(TimeSeeker); ok && seeker.SeeksTime() != nil {
		f.timeResult = seeker.SeeksTime()
		f.timeResult.Begin(f.readRequest.From)
		// The store gets a copy, because it may still be using the lookup after the fetch has been refused.
		f.readRequest.Times = new(*f.timeResult)
	}
}
