package compact

// Purge abandons the pass and deletes all parcels. Unlike with Clear, they stay in use until the deletion of their rows
// is committed. then is called once, possibly before it returns. No pass may start or be trimming meanwhile.
func (p *Partition) Purge(then func(error)) {
	if ps := p.pass; ps != nil && ps.parcelInFlight != nil { // that write may replace parcels in use
		ps.stopRequested, ps.onWriteDone = true, func() { p.Purge(then) }
		return
	}
	p.abandonPass()
	p.store.Sweep(func(err error) {
		switch {
		case err != nil:
			then(err)
		case len(p.parcels) == 0:
			p.removedBefore = p.log.First
			then(nil)
		default:
			p.purgeOldest(then)
		}
	})
}

// purgeOldest deletes as many rows as fit one write, and continues the purge.
func (p *Partition) purgeOldest(then func(error)) {
	batch := p.parcels[:min(len(p.parcels), maxDeletesPerWrite)]
	end := batch[len(batch)-1].last + 1
	for _, pc := range batch {
		pc.dropped = !pc.isLost() // keeps the mover from writing its row again
	}
	p.store.writeParcel(nil, nil, batch, false, func(err error) {
		if err != nil {
			for _, pc := range p.parcels {
				pc.dropped = false
			}
			then(err)
			return
		}
		p.dropParcels(0, p.searchParcels(end)) // the sweep also deletes a row that was marked as lost meanwhile
		p.removedBefore = max(p.removedBefore, end)
		p.Purge(then)
	})
}
