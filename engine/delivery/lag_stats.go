package delivery

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/jobs"
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/internal/stat"
)

// These limit the searches that run while the loops are paused for statistics.
const (
	maxQuickSearchSteps       = 16
	maxQuickSearchesPerSecond = 1024
)

// quickLagSearcher replaces outdated samples with short searches among the records in memory.
type quickLagSearcher struct {
	records      pacedReader // it never loads
	searchesLeft int
	refillAt     time.Duration // in monotonic time
}

// search returns a current sample, or false if that would take a read or too much work.
func (q *quickLagSearcher) search(rd *groupReader) (_ lagSample, ok bool) {
	if now := rd.loop.monotonicNow; now >= q.refillAt {
		q.searchesLeft, q.refillAt = maxQuickSearchesPerSecond, now+time.Second
	}
	if q.searchesLeft == 0 {
		return lagSample{}, false
	}
	q.searchesLeft--
	defer q.records.close()
	s := newLagSearch(rd, &q.records)
	for n := 0; n < maxQuickSearchSteps && s.phase != searchFinished && s.missingSeq == 0; n++ {
		s.step()
	}
	return s.result(), s.phase == searchFinished
}

// measureLag returns the reader's lag in milliseconds, or false if it is unknown. The loops must be paused.
func (rd *groupReader) measureLag() (ms int64, ok bool) {
	s := rd.lagSample
	if s == nil || !s.oldest.isDueBy(rd.loop.wallMs) || !rd.waitsOrRuns(s.oldest) {
		switch current, ok := rd.loop.lagSampler.quick.search(rd); {
		case ok:
			s = &current
		case s == nil: // the last sweep found that the reader had caught up
			return 0, true
		case s.inconclusive:
			return 0, false
		}
	}
	ms, _ = rd.ageOfOldest(s)
	if limit := int64(rd.group.maxAgeMs); limit > 0 && rd.cur.Progress(s.oldest.seq).Stage != ledger.StageLeased {
		ms = min(ms, limit) // the age sweep is about to skip anything older
	}
	return ms, true
}

// waitsOrRuns reports whether a sampled message still counts toward the lag.
func (rd *groupReader) waitsOrRuns(m dueMessage) bool {
	if !rd.hasDeliverableMessage(m.seq) {
		return false
	}
	switch p := rd.cur.Progress(m.seq); p.Stage {
	case ledger.StagePending, ledger.StageLeased:
		return true
	case ledger.StageRetrying:
		return p.At <= rd.loop.leaseNow
	default:
		return m.delayed && rd.cur.Scheduled(m.seq, m.dueMs)
	}
}

// ageOfOldest returns how long the sample's message has been due, or false if it has none that is due.
func (rd *groupReader) ageOfOldest(s *lagSample) (ms int64, isDue bool) {
	untilMs := rd.loop.wallMs
	if !rd.waitsOrRuns(s.oldest) {
		untilMs = s.takenAtMs // the message's successor is not known yet
	}
	if !s.oldest.isDueBy(untilMs) {
		return 0, false
	}
	return int64(untilMs - s.oldest.dueMs), true
}

// oldestDueStats describes the oldest due job in the latest sample. It returns nil if there is none, or if the job has
// been cancelled since. The loops must be paused.
func (rd *groupReader) oldestDueStats() *stat.OldestDue {
	s := rd.lagSample
	if s == nil || rd.cancelStateOf(s.oldest.seq) == jobs.Cancelled {
		return nil
	}
	ageMs, isDue := rd.ageOfOldest(s)
	if !isDue {
		return nil
	}
	return &stat.OldestDue{
		AgeMs: ageMs, Partition: int(rd.part.id), Sequence: uint64(s.oldest.seq),
		Running: rd.cur.Progress(s.oldest.seq).Stage == ledger.StageLeased,
	}
}

// addLag adds the lag of a reader that has due messages, and returns it.
func (g *GroupStats) addLag(rd *groupReader) (ms int64) {
	ms, ok := rd.measureLag()
	g.LagMs, g.LagMeasured = max(g.LagMs, ms), g.LagMeasured && ok
	if i := int(rd.part.id); i < len(g.Parts) {
		g.Parts[i].LagMs = max(g.Parts[i].LagMs, ms)
	}
	return ms
}
