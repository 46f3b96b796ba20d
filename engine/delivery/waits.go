package delivery

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/internal/kafkatxn"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/internal/waits"
	"github.com/mortarmq/mortarmq/wal"
)

// entriesPerCursorCost is how many open messages take about as long to examine as one cursor.
const entriesPerCursorCost = 32

// SampleWaits lists the due messages that wait now, with what holds them. Unlike a stall, a wait includes groups that
// move too slowly. It keeps no state, so it costs nothing between calls. The loops must be paused.
func (s *Service) SampleWaits() (sample waits.Sample) {
	if s.state.IsFollower {
		return sample
	}
	sample.RefusedIDs = s.JobStats().RefusedIDs
	if pending := s.nativeTxns.Stats(); pending.Pending > 0 {
		sample.Add(waits.Held{
			Subject:  waits.Subject{Kind: waits.PendingTransaction},
			Messages: pending.Pending, Overdue: pending.OldestPending,
		})
	}
	sampleOpenTransactions(s, &sample)
	for _, id := range slices.Sorted(maps.Keys(s.groups)) {
		g := s.groups[id]
		if t, ok := s.cfg.Topics.Topic(g.topic); ok && !g.tracksRedrive && !g.temporary {
			f := newCauseFinder(s, g)
			f.addWaits(&sample, t.Name)
		}
	}
	return sample
}

// sampleOpenTransactions adds the messages that open Kafka transactions hold: for each native group, or without a group
// if the partition has none.
func sampleOpenTransactions(s *Service, sample *waits.Sample) {
	var writers map[kafkatxn.Partition][]kafkatxn.Writer
	// This fails only where no transaction can be open.
	_ = s.kafkaTxns.WithMachine(func(m *kafkatxn.Machine) {
		writers = m.Writers()
		sample.Cost += m.IDs() + len(writers)
	})
	for id, list := range writers {
		t, ok := s.cfg.Topics.Topic(id.Topic)
		if !ok || t.Incarnation != id.Incarnation {
			continue
		}
		p := s.existingPartition(id.Topic, id.Partition)
		if p == nil || p.StableEnd() == p.Last {
			continue
		}
		first := slices.MinFunc(list, func(a, b kafkatxn.Writer) int { return cmp.Compare(a.First, b.First) })
		h := waits.Held{
			Subject: stat.CauseTransaction.Subject(t.Name, ""), Partition: int(p.id),
			Messages: uint64(p.Last - p.StableEnd()), Oldest: uint64(p.StableEnd()) + 1, Newest: uint64(p.Last),
			Age: timeBetweenMs(first.StartedMs, s.loops[p.journal].wallMs),
		}
		h.Name, h.User = first.ID, first.Owner
		if len(p.readers) == 0 {
			sample.Add(h)
		}
		for _, rd := range p.readers {
			h.Group, h.Member = rd.group.name, rd.cur.Key().Member
			sample.Add(h)
		}
	}
}

// timeBetweenMs returns the time between two Unix times in milliseconds, or 0 if from is the later one.
func timeBetweenMs(from, to uint64) time.Duration {
	return time.Duration(to-min(from, to)) * time.Millisecond
}

func (f *causeFinder) addWaits(sample *waits.Sample, topic string) {
	// A group that is held as a whole gets one entry, so that abandoned groups do not fill the sample.
	var whole waits.Held
	sample.Cost += len(f.group.members)
	for rd := range f.group.readers() {
		sample.Cost += 1 + (ledger.Inspect(rd.cur).EntryCount()+len(rd.part.delaySummary))/entriesPerCursorCost
		if rd.cur.Floor() >= rd.cur.Last() {
			continue
		}
		switch h := f.heldIn(rd, topic); {
		case h.Messages == 0:
		case f.groupCause == nil:
			sample.Add(h)
		case whole.Messages == 0:
			whole = h
		default:
			whole.Messages += h.Messages
			whole.Overdue, whole.Age = max(whole.Overdue, h.Overdue), max(whole.Age, h.Age)
		}
	}
	if whole.Messages > 0 {
		sample.Add(whole)
	}
}

// heldIn describes the waiting messages of a reader. Their count is 0 if there are none.
func (f *causeFinder) heldIn(rd *groupReader, topic string) waits.Held {
	d, cur := rd.loop, rd.cur
	open := ledger.Inspect(cur).Undelivered(d.leaseNow)
	h := waits.Held{
		Partition: int(rd.part.id), Member: cur.Key().Member,
		Messages: open.Count, Oldest: uint64(open.Oldest), Newest: uint64(cur.Last()), Overdue: open.Overdue,
	}
	if span, ok := cur.DueSpan(0); ok && span.Next.DueMs() < d.wallMs {
		h.Messages++ // a span knows only its first due time
		h.Overdue = max(h.Overdue, timeBetweenMs(span.Next.DueMs(), d.wallMs))
	}
	if n := countUnreachedDue(rd); n > 0 {
		h.Messages += n
		h.Oldest = cmp.Or(h.Oldest, uint64(cur.Next()))
	}
	allAreDelivered := h.Messages == 0
	if allAreDelivered {
		h.Messages, h.Overdue = findQueueInClient(rd)
	}
	if allAreDelivered && h.Overdue < time.Second { // handlers may take that long
		return waits.Held{}
	}
	cause, _ := f.causeOf(rd, h.Messages)
	h.Subject = cause.Subject(topic, f.group.name)
	switch {
	case cause == stat.CauseTransaction: // sampleOpenTransactions adds it, with the transaction's id
		return waits.Held{}
	case allAreDelivered && cause == stat.CauseRetries: // a backoff is no wait
		return waits.Held{}
	case allAreDelivered:
		return h
	}
	// Searches for the lag are rationed, so a reader that was keeping up at the last sweep gets one only in doubt.
	if inDoubt := f.groupCause != nil || mayOvercount(rd); inDoubt || rd.lagSample != nil {
		lagMs, isKnown := rd.measureLag()
		// A disk that holds up deliveries also keeps the lag unknown.
		awaitsDisk := !isKnown && (cause == stat.CauseBacklog || cause == stat.CauseUnreadable)
		if inDoubt && lagMs == 0 && !awaitsDisk {
			return waits.Held{}
		}
		h.Age = time.Duration(lagMs) * time.Millisecond
	}
	return h
}

// findQueueInClient returns the number and the age of the messages that a consumer has taken ahead of its handlers. The
// members of a work queue take only what they can run, and a long job is no wait until it makes the group late.
func findQueueInClient(rd *groupReader) (count uint64, age time.Duration) {
	open := ledger.Inspect(rd.cur)
	isQueued := rd.group.workQueue == nil && open.LeaseCount() >= 2
	if isQueued {
		for oldest := range open.Leased() {
			isQueued = rd.cur.Progress(oldest).Failures == 0 // otherwise its age includes its backoff
			break
		}
	}
	if !isQueued && !cmp.Or(rd.stallWatch, &unwatched).isLate {
		return 0, 0
	}
	lagMs, _ := rd.measureLag()
	return uint64(open.LeaseCount()), time.Duration(lagMs) * time.Millisecond
}

// mayOvercount reports whether only their records can show if the group will receive a reader's next messages now. They
// may be filtered, aborted or cancelled, or have a delay from before this process started.
func mayOvercount(rd *groupReader) bool {
	next := rd.cur.Next()
	return rd.group.filter != nil || rd.part.Transactions != nil || rd.cur.HasSpans() ||
		next <= rd.lastSeqOfEarlierLeader || (next <= rd.cur.Last() && !rd.hasDeliverableMessage(next))
}

// countUnreachedDue estimates how many of the messages that the cursor has not reached are due.
func countUnreachedDue(rd *groupReader) uint64 {
	next, last := rd.cur.Next(), rd.cur.Last()
	if next > last {
		return 0
	}
	count := uint64(last + 1 - next)
	return count - min(count, rd.part.delaySummary.countNotDue(wal.Sequence(next), rd.loop.wallMs))
}
