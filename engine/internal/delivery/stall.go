package delivery

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/internal/stat"
)

// At any instant a busy group is out of credit, or waits for a key or a transaction. Such a reason counts only once a
// partition has had work and no ACK for stallAfter. That is found by comparing successive statistics, so deliveries and
// ACKs pay nothing for it.
const stallAfter = 2 * time.Second

// stallWatch is what earlier statistics have seen of a reader.
type stallWatch struct {
	// waiting counts its unfinished messages that are due, and finished the acknowledged and skipped ones.
	waiting, finished uint64
	// It counts as moving until movingUntil, and cannot count as stalled before stillAt.
	movingUntil, stillAt time.Duration
	// keyHead is the message on which a key was found to be stuck, or 0.
	keyHead ledger.Sequence
}

// observe takes a reader's current figures. due includes the messages in flight.
func (rd *reader) observe(cs *ledger.Stats, due uint64) {
	w, later := &rd.watch, rd.loop.now+stallAfter
	if finished := cs.Run.Acked + cs.Run.Skipped; finished != w.finished {
		*w = stallWatch{finished: finished, movingUntil: later}
	}
	if w.waiting == 0 {
		w.stillAt = later
	}
	w.waiting = due + rd.uncommitted()
}

// uncommitted counts the messages that an open Kafka transaction holds back.
func (rd *reader) uncommitted() uint64 { return uint64(rd.part.Last - rd.part.Stable()) }

// stallFinder explains why the partitions of one group are not moving. It needs a pause.
type stallFinder struct {
	// whole is the reason that applies to every partition, if there is one.
	whole stat.StallReason
	// moving has the owners with a recent ACK. nil stands for all members of a shared group.
	moving map[*consumer]bool
	// poolTakes reports that some member of a shared group can take a message.
	poolTakes bool
}

// findStalls sets the stalls of g, whose readers have just been observed.
func (s *Service) findStalls(g *GroupStats, gd *groupDelivery) {
	if gd.tracksRedrive || gd.looks {
		return
	}
	f := stallFinder{whole: s.wholeStall(gd), moving: map[*consumer]bool{}}
	for rd := range gd.readers() {
		if rd.loop.now < rd.watch.movingUntil {
			f.moving[rd.con] = true
		}
	}
	for _, con := range gd.members {
		f.poolTakes = f.poolTakes || con.pool != nil && con.takesMore()
	}
	for i := range g.Parts {
		var part stat.Stall
		for _, set := range gd.sets {
			if i < len(set.readers) {
				part.Add(f.stallOf(set.readers[i]))
			}
		}
		part.Partition, part.Partitions = i, 1
		if g.Stall.Add(part); part.Reason != "" && !part.Reason.WholeGroup() {
			g.Parts[i].Stall = new(part)
		}
	}
}

func (s *Service) wholeStall(g *groupDelivery) stat.StallReason {
	switch {
	case g.paused && s.withheld(g.id):
		return stat.StallUnconfirmed
	case g.paused:
		return stat.StallPaused
	case s.state.Frozen != "" || s.state.Failed != "":
		return stat.StallReadOnly
	case len(g.members) == 0:
		return stat.StallNoMembers
	}
	return ""
}

// takesMore reports whether the consumer asks for messages and has credit for the next one.
func (con *consumer) takesMore() bool {
	return con.wants() && con.credit.count > 0 && con.credit.bytes > 0 && len(con.short) == 0
}

func (f *stallFinder) stallOf(rd *reader) stat.Stall {
	reason, seq := f.reasonOf(rd)
	s := stat.Stall{Reason: reason, Messages: rd.watch.waiting, Sequence: uint64(seq)}
	if seq != 0 {
		p := rd.cur.Progress(seq)
		if s.Failures = p.Failures; p.Stage == ledger.StageRetrying {
			s.RetryInMs = max(p.At-rd.loop.now, 0).Milliseconds()
		}
	}
	return s
}

func (f *stallFinder) reasonOf(rd *reader) (stat.StallReason, ledger.Sequence) {
	switch w := &rd.watch; {
	case w.waiting == 0:
		return "", 0
	case f.whole != "":
		return f.whole, 0
	case rd.loop.ledger.err != nil:
		return stat.StallReadOnly, 0
	case rd.fault != "":
		return stat.StallUnreadable, 0
	case rd.loop.now < w.stillAt:
		return "", 0
	case w.waiting == rd.uncommitted():
		return stat.StallTransaction, 0
	case rd.group.pool == nil && (rd.con == nil || rd.draining):
		return stat.StallRebalancing, 0
	}
	return f.cursorReason(rd)
}

// cursorReason explains a partition that has consumers and stands still.
func (f *stallFinder) cursorReason(rd *reader) (stat.StallReason, ledger.Sequence) {
	switch obstacle, seq := ledger.FindObstacle(rd.cur, rd.loop.now, rd.watch.keyHead); {
	case obstacle == ledger.ObstacleKey:
		rd.watch.keyHead = seq
		return stat.StallStuckKey, seq
	case obstacle == ledger.ObstacleDeadLetter:
		return stat.StallDeadLetters, seq
	case obstacle == ledger.ObstacleRoom:
		return stat.StallOpenLimit, 0
	case obstacle == ledger.ObstacleDelay:
		return stat.StallDelayed, seq
	case obstacle != ledger.ObstacleNone && !rd.group.opts.Ordered && rd.uncommitted() > 0:
		return stat.StallTransaction, 0
	case f.moving[rd.con] && (obstacle == ledger.ObstacleNone || !rd.group.opts.Ordered):
		return "", 0 // nothing is blocked, and its consumers are at work in other partitions
	case obstacle == ledger.ObstacleRetry:
		return stat.StallRetries, seq
	case obstacle == ledger.ObstacleLease:
		return stat.StallInFlight, seq
	case !f.poolTakes && (rd.con == nil || !rd.con.takesMore()):
		return stat.StallNoCredit, 0
	case rd.cur.InFlight() > 0: // the next message needs more bytes of credit, or an idle member
		return stat.StallInFlight, 0
	}
	return "", 0
}
