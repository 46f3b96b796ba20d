package delivery

import (
	"context"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/wal"
)

// maxAgeRequests is how many requests may wait in a loop's ageFinder. Further ones fail.
const maxAgeRequests = 16

// Position is a sequence in a partition.
type Position struct {
	Topic, Partition      uint16
	Incarnation, Sequence uint64
}

// FindMessageAges returns the age of the first visible message at or after each position. It serves consumers that have
// no cursor, such as Kafka groups. Sorted positions need the fewest reads. Any goroutine may call it.
func (s *Service) FindMessageAges(ctx context.Context, positions []Position) ([]stat.MessageAge, error) {
	ages := make([]stat.MessageAge, len(positions))
	indexes := make([][]int, len(s.loops))
	for i, p := range positions {
		journal := s.cfg.JournalOf(p.Topic, p.Partition)
		indexes[journal] = append(indexes[journal], i)
	}
	done, pending := make(chan struct{}, len(s.loops)), 0
	for journal, d := range s.loops {
		r := &ageRequest{ctx: ctx, positions: positions, ages: ages, indexesLeft: indexes[journal], done: done}
		if len(r.indexesLeft) > 0 && d.Do(func() { d.ageFinder.add(r) }) {
			pending++
		}
	}
	for range pending {
		select {
		case <-done:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return ages, nil
}

// ageRequest is one loop's part of a call of FindMessageAges.
type ageRequest struct {
	ctx context.Context
	// All loops share positions and ages. Each uses only the elements in its indexesLeft.
	positions   []Position
	ages        []stat.MessageAge
	indexesLeft []int
	done        chan<- struct{}
}

// ageFinder serves the ageRequests of one loop, in order.
type ageFinder struct {
	loop     *Loop
	records  pacedReader
	requests []*ageRequest
}

func newAgeFinder(d *Loop) ageFinder {
	return ageFinder{loop: d, records: pacedReader{clock: &d.turnTime, store: d.diskReads}}
}

func (x *ageFinder) add(r *ageRequest) {
	if !x.loop.service.state.servesConsumers() || len(x.requests) == maxAgeRequests {
		r.done <- struct{}{}
		return
	}
	x.requests = append(x.requests, r)
}

// nextDeadline returns the monotonic time at which tick next has work, or 0 if it needs no timer.
func (x *ageFinder) nextDeadline() time.Duration {
	if len(x.requests) == 0 {
		return 0
	}
	return x.records.nextStepAt()
}

func (x *ageFinder) tick() {
	for len(x.requests) > 0 && x.records.takeStep() {
		r := x.requests[0]
		if i := r.indexesLeft[0]; x.step(r.positions[i], &r.ages[i]) {
			r.indexesLeft = r.indexesLeft[1:]
		}
		if len(r.indexesLeft) == 0 || r.ctx.Err() != nil {
			x.finishRequest()
		}
	}
}

// step examines one record for a position, and reports whether the search has ended. age holds its progress.
func (x *ageFinder) step(at Position, age *stat.MessageAge) (ended bool) {
	d := x.loop
	p := d.parts.get(at.Topic, at.Partition)
	if p == nil || d.host.JournalIncarnation(d.journal, at.Topic) != at.Incarnation {
		return true
	}
	if age.Sequence == 0 {
		x.records.beginSearch()
	}
	seq := p.NextStored(wal.Sequence(max(at.Sequence, age.Sequence)))
	age.Sequence, age.AtEnd = uint64(seq), seq > p.StableEnd()
	if age.AtEnd || x.records.searchIsExhausted() {
		return true
	}
	switch kind, next := x.records.seek(p, seq); {
	case kind == logread.RecordFound && logread.IsGroupCopy(&x.records.hit.Record):
		if uint64(seq) == at.Sequence+age.LeadingCopies {
			age.LeadingCopies++
		}
		age.Sequence = uint64(next)
	case kind == logread.RecordFound:
		age.Found, age.AgeMs = true, int64(d.wallMs)-int64(x.records.hit.Record.TimestampMs)
	case kind == logread.NeedsLoad:
		x.records.load(seq)
	default:
		age.Sequence = uint64(next)
	}
	return age.Found
}

func (x *ageFinder) finishRequest() {
	x.records.close()
	x.requests[0].done <- struct{}{}
	x.requests = slices.Delete(x.requests, 0, 1)
}

// close ends the waiting requests with what they have found.
func (x *ageFinder) close() {
	for len(x.requests) > 0 {
		x.finishRequest()
	}
}
