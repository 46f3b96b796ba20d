package compact

import "github.com/mortarmq/mortarmq/wal"

// timeBoundOf returns the bound on the timestamps of a parcel's records.
func timeBoundOf(records []byte) (times wal.TimeBound) {
	var rec wal.Record
	for it := wal.Records(records); it.Next(&rec); {
		times.Add(&rec)
	}
	return times
}

// lookUpTime serves a wal.TimeLookup that begins before the end of the parcels. It normally uses the time bounds in
// memory. If it reaches a parcel whose bound is unknown, it reads that one parcel and stops there.
func (p *Partition) lookUpTime(req *wal.ReadRequest) {
	q := req.Times
	q.Begin(req.From)
	req.Chunk, req.File, req.Oldest, req.Err = nil, nil, 0, nil
	for _, pc := range p.parcelsInUse()[p.parcelIndexFrom(req.From):] {
		if !pc.timeBound.Known() {
			p.loadTimeBound(pc, req)
			return
		}
		if !q.Skip(pc.timeBound, pc.last+1) {
			break
		}
	}
	req.Done(req)
}

// loadTimeBound reads pc to compute its time bound, applies the bound to the lookup, and completes the request.
func (p *Partition) loadTimeBound(pc *parcel, req *wal.ReadRequest) {
	p.store.readParcel(pc, func(c *wal.Chunk, err error) {
		if err == nil {
			c, err = pc.location().Unpack(c, pc.first)
		}
		if err == nil {
			// An error is not reported here. The caller goes on to read the parcel and gets the error then, unless the
			// parcel has been replaced.
			pc.timeBound = timeBoundOf(c.Bytes())
		}
		req.Times.Skip(pc.timeBound, pc.last+1)
		req.Done(req)
	})
}
