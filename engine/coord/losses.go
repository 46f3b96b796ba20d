package coord

import (
	"slices"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/engine/internal/delivery"
	"github.com/mortarmq/mortarmq/engine/internal/trim"
	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/wal"
)

// Loss says that a partition lacks messages that compaction or the timer store may have kept.
type Loss struct {
	Topic     string
	Partition uint16
	// Before is the sequence after the last message that may be missing.
	Before uint64
}

// lossReport has the losses that this node found when it began to lead.
type lossReport struct {
	trims *localTrims
	all   atomic.Pointer[[]Loss]
}

// Losses returns the partitions that have lost messages and have not been purged since. Only the leader knows them. Any
// goroutine may call it; the result is read-only.
func (c *Coordinator) Losses() []Loss { return c.losses.list() }

func (r *lossReport) list() []Loss {
	if all := r.all.Load(); all != nil {
		return *all
	}
	return nil
}

// find compares the trims with what recovery has found, before they are shown to readers. It returns the new holes:
// partitions that have neither the segments nor the parcels before some sequence.
func (r *lossReport) find() (holes map[trim.Key]wal.Sequence) {
	l, loops := r.trims, r.trims.loops.paused()
	holes = map[trim.Key]wal.Sequence{}
	missing := map[trim.Key]wal.Sequence{}
	for journal := range l.journals {
		for _, row := range loops.LostParcels(journal) {
			k := ownerOf(row)
			if t := l.topicOf(k); t != nil && row.Last < l.first(t, k.Partition, l.state(t, k.Partition)) {
				missing[k] = max(missing[k], row.Last+1)
			}
		}
	}
	var all []Loss
	clear(l.salvage.holds)
	l.each(func(t *metadata.Topic, partition uint16, s trim.State) {
		k := l.key(t, partition)
		before := max(s.Lost, missing[k])
		oldest, last := loops.Extent(t.ID, partition)
		overtaken := s.LacksParcels(l.elected()) && !delivery.IsHidden(t.Name)
		forgotten := s.Prepared > s.Trim && !l.elected() && !l.knowsParcels(t, partition)
		if oldest > l.first(t, partition, s) && (forgotten || overtaken && t.Settings.Compacted()) {
			holes[k], before = oldest, max(before, oldest)
		}
		if before > s.Start && !l.elected() && !delivery.IsHidden(t.Name) {
			l.salvage.holds[k] = before
			if !t.Settings.Compacted() && before > s.Lost { // the timer store's rows do not record a loss
				holes[k] = before
			}
		}
		if overtaken && last+1 < s.Trim {
			before = max(before, s.Trim)
		}
		if before > s.Start {
			all = append(all, Loss{t.Name, partition, uint64(before)})
			l.opts.Logger.Error("messages are lost: this node has neither their segments nor their compacted or delayed copies",
				logevent.MessagesLost.Attr(), "topic", t.Name, "partition", partition, "before", uint64(before))
		}
	})
	r.all.Store(&all)
	return holes
}

// prune drops the losses of what has been removed anyway.
func (r *lossReport) prune() {
	if len(r.list()) == 0 {
		return
	}
	r.trims.salvage.release()
	r.all.Store(new(slices.DeleteFunc(slices.Clone(r.list()), func(loss Loss) bool {
		t := r.trims.meta.TopicByName(loss.Topic)
		return t == nil || uint64(r.trims.state(t, loss.Partition).Start) >= loss.Before
	})))
}
