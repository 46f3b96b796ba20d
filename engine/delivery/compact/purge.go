package compact

// Purge abandons the pass and deletes all parcels. Unlike DropAllParcels, it leaves the parcels readable until the
// deletion of their rows is committed. It calls `then` once, possibly before it returns. Until that call, no pass may
// start or commit its trim.
func (p *Partition) Purge(then func(error)) {
	if ps := p.pass; ps != nil && ps.parcelInFlight != nil {
		// The write in flight may replace parcels that are in use, so wait until it has ended.
		ps.stopRequested, ps.onWriteDone = true, func() { p.Purge(then) }
		return
	}
	p.abandonPass()
	p.store.DeleteDroppedRows(func(err error) {
		switch {
		case err != nil:
			then(err)
		case len(p.parcels) == 0:
			p.removedBefore = p.log.First
			then(nil)
		default:
			p.purgeOldestParcels(then)
		}
	})
}

// purgeOldestParcels deletes the rows of as many of the oldest parcels as fit in one write, and continues the purge.
func (p *Partition) purgeOldestParcels(then func(error)) {
	batch := p.parcels[:min(len(p.parcels), maxDeletesPerWrite)]
	end := batch[len(batch)-1].last + 1
	for _, pc := range batch {
		// This keeps a parcelMover from writing the parcel's row again.
		pc.dropped = !pc.isLost()
	}
	p.store.writeParcel(nil, nil, batch, false, func(err error) {
		if err != nil {
			for _, pc := range p.parcels {
				pc.dropped = false
			}
			then(err)
			return
		}
		// Drop the parcels, which queues their rows for deletion once more. Another write may have put a row back
		// meanwhile, to mark its parcel as lost.
		p.dropParcels(0, p.parcelIndexFrom(end))
		p.removedBefore = max(p.removedBefore, end)
		p.Purge(then)
	})
}
