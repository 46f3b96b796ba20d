package wal

import (
	"slices"

	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// An index file of the first version has no time bounds. The first lookup that needs them reads the segment. The index
// is not simply rebuilt, because new block checksums would validate whatever the file holds now.

func lacksTimes(e format.IndexEntry) bool { return !e.Times.Known() }

// addTimes scans the records of the first run of entries that lack times in x, the index of seg. It then updates the
// index and its file, and calls then.
func (sf *sideFiles) addTimes(seg *segment, x *format.SegIndex, then func(error)) {
	seg.timeWaiters = append(seg.timeWaiters, then)
	if len(seg.timeWaiters) > 1 {
		return
	}
	entries := slices.Clone(x.Entries[slices.IndexFunc(x.Entries, lacksTimes):])
	c := &segmentScanner{s: sf.s, seg: seg, start: entries[0], endOffset: x.Covered}
	if n := slices.IndexFunc(entries, func(e format.IndexEntry) bool { return e.Times.Known() }); n > 0 {
		entries, c.endOffset = entries[:n], int64(entries[n].Offset)
	}
	current := 0
	c.visitRecord = func(r *Record) error {
		if current+1 < len(entries) && r.Sequence >= entries[current+1].Sequence {
			current++
		}
		entries[current].Times.Add(r)
		return nil
	}
	sf.s.files.acquire(seg, func(err error) {
		if err != nil {
			seg.notifyTimeWaiters(err)
			return
		}
		finish := func(err error) {
			seg.notifyTimeWaiters(err)
			sf.s.files.release(seg)
		}
		c.run(func(err error) {
			switch {
			case err != nil:
				finish(err)
			case slices.ContainsFunc(entries, lacksTimes): // the index names records that are not there
				finish(ErrCorrupt)
			default:
				sf.installTimes(seg, entries, finish)
			}
		})
	})
}

// installTimes copies the times of scanned entries to the index of seg, which may have been evicted during the scan.
func (sf *sideFiles) installTimes(seg *segment, scanned []format.IndexEntry, then func(error)) {
	sf.loadIndex(seg, func(x *format.SegIndex, err error) {
		if err != nil {
			then(err)
			return
		}
		for i := range x.Entries {
			e := &x.Entries[i]
			for len(scanned) > 1 && scanned[0].Sequence < e.Sequence {
				scanned = scanned[1:]
			}
			if lacksTimes(*e) && e.Sequence == scanned[0].Sequence {
				e.Times = scanned[0].Times
			}
		}
		if seg == seg.st.active {
			seg.savedIndexOffset = 0
			sf.saveActiveIndex(seg.st)
		} else if x == seg.index && seg.st.isServed() {
			sf.publishIndex(seg, x)
		}
		then(nil)
	})
}

func (seg *segment) notifyTimeWaiters(err error) {
	waiters := seg.timeWaiters
	seg.timeWaiters = nil
	for _, then := range waiters {
		then(err)
	}
}
