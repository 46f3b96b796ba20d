package coord

import (
	"github.com/mortarmq/mortarmq/engine/internal/compact"
	"github.com/mortarmq/mortarmq/engine/internal/delivery"
	"github.com/mortarmq/mortarmq/engine/internal/trim"
	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/wal"
)

// SetJournalLost reports, after SetBounds, that journal 0 was missing. The files of the metadata and of the ledger are
// flushed separately, so a trim may have outlived its plan and its parcels.
func (c *Coordinator) SetJournalLost() { c.trims.assumePlans() }

// assumePlans gives a plan to each trim that may have had one. It holds only as far as parcels show it to be safe.
func (l *localTrims) assumePlans() {
	loops := l.loops.paused()
	copied := map[trim.Key]wal.Sequence{}
	for journal := range l.journals {
		missing := map[compact.Row]bool{} // and still in the segments
		for _, row := range loops.MissingParcels(journal) {
			oldest, _ := loops.Extent(row.Topic, row.Partition)
			missing[row] = oldest > 0 && oldest <= row.First
		}
		for _, hidden := range []string{compact.Topic, delivery.TimerTopic} {
			for row := range loops.ParcelRows(journal, hidden) {
				k := ownerOf(row)
				if t := l.topicOf(k); t != nil && uint64(row.Last) < t.First(k.Partition) && !missing[row] {
					copied[k] = max(copied[k], row.Last+1)
				}
			}
		}
	}
	l.assumed = map[trim.Key]trim.Plan{}
	timers := l.meta.TopicByName(delivery.TimerTopic) != nil
	l.each(func(t *metadata.Topic, partition uint16, s trim.State) {
		k := l.key(t, partition)
		oldest, last := loops.Extent(t.ID, partition)
		hasSegments := last >= max(oldest, 1)
		// In another journal, the first parcel of a partition would have left a receipt.
		firstDelays := timers && t.Settings.Retention.Limited() && l.place(t.ID, partition) == 0 && hasSegments
		replaced := s.HasPlan() || t.Settings.Compacted() || delivery.IsHidden(t.Name) || firstDelays
		safe := max(s.Unconditional, s.Start, copied[k], oldest, 1) // a receipt adds to this
		if replaced && s.UnconditionalFirst() == s.Trim && safe < s.Trim {
			l.assumed[k] = trim.Plan{From: safe, To: s.Trim, Unconditional: safe, Start: s.Start}
		}
	})
}
