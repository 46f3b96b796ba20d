package compact

import "github.com/mortarmq/mortarmq/wal"

// timesOf returns the bound on the timestamps of a parcel's records.
func timesOf(records []byte) (times wal.TimeBound) {
	var rec wal.Record
	for it := wal.Records(records); it.Next(&rec); {
		times.Add(&rec)
	}
	return times
}

// lookUpTime serves a wal.TimeLookup that begins before the end of the parcels. It reads at most one parcel, and only
// if its row has no times.
func (p *Partition) lookUpTime(req *wal.ReadRequest) {
	q := req.Times
	q.Begin(req.From)
	req.Chunk, req.File, req.Oldest, req.Err = nil, nil, 0, nil
	for _, pc := range p.parcelsInUse()[p.searchParcels(req.From):] {
		if !pc.times.Known() {
			p.learnTimes(pc, req)
			return
		}
		if !q.Skip(pc.times, pc.last+1) {
			break
		}
	}
	req.Done(req)
}

// learnTimes reads the times of pc, and ends the lookup with that parcel.
func (p *Partition) learnTimes(pc *parcel, req *wal.ReadRequest) {
	p.store.readParcel(pc, func(c *wal.Chunk, err error) {
		if err == nil {
			c, err = pc.location().Unpack(c, pc.first)
		}
		if err == nil { // otherwise the caller's scan gets the error, unless the parcel was replaced
			pc.times = timesOf(c.Bytes())
		}
		req.Times.Skip(pc.times, pc.last+1)
		req.Done(req)
	})
}
