package delivery

import (
	"fmt"

	"github.com/mortarmq/mortarmq/engine/internal/logread"
	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// maxResetReads is how many partitions of a reset look for a time at once.
	maxResetReads = 8
	// maxResets is how many resets may be under way.
	maxResets = 64
)

// reset is a move of a group's cursors that is under way: first every new floor is found, then the delayed messages before
// it, then all cursors are moved. It is answered when all moves are committed.
type reset struct {
	g         *groupDelivery
	to        protocol.Reset
	readers   []*reader
	positions []protocol.ResetPosition // as readers
	next      int                      // the first reader without a new floor, or a read for one
	reading   int
	moved     int // of readers, how many at their start are known to have their moves on record
	survey    *delaySurvey
	err       error
	done      func([]protocol.ResetPosition, error)
}

// Reset moves a group's cursors, unless it is a dry run. done is called once, during this pause or a later one: when the moves are
// committed, or with an error that wraps a code.
func (s *Service) Reset(group uint16, to protocol.Reset, done func([]protocol.ResetPosition, error)) {
	g := s.groups[group]
	switch {
	case g == nil:
		done(nil, fmt.Errorf("the group is not served, see the broker's log: %w", protocol.CodeInternal))
		return
	case g.broadcast:
		done(nil, fmt.Errorf("a broadcast group has no shared cursor to reset: each member chooses its start when it subscribes: %w", protocol.CodeGroupExistsMismatch))
		return
	}
	readers := g.sets[0].readers
	if to.Partition != protocol.AnyPartition {
		if int(to.Partition) >= len(readers) {
			done(nil, fmt.Errorf("the topic has %d partitions; partition %d does not exist: %w", len(readers), to.Partition, protocol.CodeUnknownPartition))
			return
		}
		readers = readers[to.Partition : to.Partition+1]
	}
	if s.resetting >= maxResets {
		done(nil, fmt.Errorf("%d resets are in progress: try again later: %w", maxResets, protocol.CodeBackpressure))
		return
	}
	s.resetting++
	rs := &reset{g: g, to: to, readers: readers, done: func(p []protocol.ResetPosition, err error) {
		s.resetting--
		done(p, err)
	}}
	rs.positions = make([]protocol.ResetPosition, len(rs.readers))
	for i, rd := range rs.readers {
		if rd.loop.ledger.err != nil {
			rs.done(nil, fmt.Errorf("the ledger of partition %d is inconsistent; see the broker's log: %w", rd.part.id, protocol.CodeInternal))
			return
		}
		rs.positions[i] = protocol.ResetPosition{Partition: rd.part.id, From: uint64(rd.cur.Floor())}
	}
	s.findFloors(rs)
}

// findFloors finds what is still missing of the new floors, and goes on when nothing is.
func (s *Service) findFloors(rs *reset) {
	if s.groups[rs.g.id] != rs.g {
		rs.err = errGroupGone
	}
	for rs.err == nil && rs.next < len(rs.readers) && rs.reading < maxResetReads {
		i := rs.next
		rs.next++
		p := rs.readers[i].part
		lowest := p.startAt(0) - 1
		floor := lowest
		switch rs.to.To {
		case protocol.ResetEarliest:
		case protocol.ResetLatest:
			floor = p.Stable()
		case protocol.ResetSequence:
			floor = min(max(wal.Sequence(max(rs.to.Value, 1)-1), lowest), p.Stable())
		case protocol.ResetTime:
			rs.reading++
			req := wal.ReadRequest{MaxBytes: 1, ByTime: true, TimeMs: rs.to.Value, Done: s.cfg.Host.ReadDone}
			s.loops[p.journal].reads.Read(&p.Partition, req, func(o logread.Outcome) { s.timeFound(rs, i, o) })
			// This stands if the segments have nothing so late. By the time they say so, these rounds may have left the tail.
			floor = p.FirstSince(rs.to.Value) - 1
		}
		rs.positions[i].To = uint64(floor)
	}
	if rs.reading > 0 {
		return
	}
	for i, rd := range rs.readers { // what a partition has left before that may go, or be on this node only
		first := wal.Sequence(rs.positions[i].To + 1)
		if rs.to.To == protocol.ResetTime {
			first = rd.part.startSince(rs.to.Value, first)
		}
		rs.positions[i].To = uint64(rd.part.startAt(min(first, rd.part.Stable()+1)) - 1)
	}
	if rs.err == nil {
		rs.survey = s.startSurvey(rs)
	}
	if rs.survey != nil {
		s.surveying = append(s.surveying, rs)
		return
	}
	s.conclude(rs)
}

// finishSurveys continues the resets whose surveys have finished.
func (s *Service) finishSurveys() {
	all := s.surveying
	s.surveying = nil
	for _, rs := range all {
		switch {
		case s.groups[rs.g.id] != rs.g:
			rs.survey.abandoned = true
			rs.done(nil, errGroupGone)
		case rs.survey.finished():
			s.conclude(rs)
		default:
			s.surveying = append(s.surveying, rs)
		}
	}
}

// conclude answers a dry run, and starts the moves of any other reset.
func (s *Service) conclude(rs *reset) {
	kept := make([]ledger.Kept, len(rs.readers))
	if rs.survey != nil {
		kept, rs.err = rs.survey.report(rs.positions)
	}
	switch {
	case rs.err != nil:
		rs.done(nil, rs.err)
	case rs.to.Options&protocol.ResetDryRun != 0:
		rs.done(rs.positions, nil)
	case s.cfg.Host.Writable() != nil:
		rs.done(nil, s.cfg.Host.Writable())
	default:
		s.move(rs, kept)
	}
}

var errGroupGone = fmt.Errorf("the group was deleted during the reset: %w", protocol.CodeUnknownGroup)

// timeFound takes the answer of the disk to where a time begins in a partition.
func (s *Service) timeFound(rs *reset, i int, o logread.Outcome) {
	rs.reading--
	p := rs.readers[i].part
	switch {
	case o.Err != nil:
		rs.err = fmt.Errorf("partition %d can't be read, see the broker's log: %w: %w",
			p.id, o.Err, protocol.CodeInternal)
	case o.Records != nil:
		rs.positions[i].To = uint64(o.Next - 1)
	}
	s.findFloors(rs)
}

// move queues the moves of all cursors.
func (s *Service) move(rs *reset, kept []ledger.Kept) {
	for i, rd := range rs.readers {
		rd.loop.letters.abandon(rd)
		rd.dropCold()
		rd.reported, rd.sample, rd.needed = 0, sample{}, 0
		rd.cur.SeekKeeping(ledger.Sequence(rs.positions[i].To), kept[i])
		if rs.positions[i].KeptDelayed > 0 {
			rd.loop.delays.expire(rd) // a purge may have overtaken the survey
		}
	}
	s.resets = append(s.resets, rs)
}

// finishResets answers the resets whose moves are on record.
func (s *Service) finishResets() {
	s.finishSurveys()
	kept := s.resets[:0]
	for _, rs := range s.resets {
		switch {
		case s.groups[rs.g.id] != rs.g:
			rs.done(nil, errGroupGone)
		case rs.recorded():
			rs.done(rs.positions, nil)
		default:
			kept = append(kept, rs)
		}
	}
	clear(s.resets[len(kept):])
	s.resets = kept
}

func (rs *reset) recorded() bool {
	for ; rs.moved < len(rs.readers); rs.moved++ {
		if !rs.readers[rs.moved].cur.Recorded() {
			return false
		}
	}
	return true
}
