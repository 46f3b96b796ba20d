package sim

import (
	"bytes"
	"encoding/binary"
	"errors"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/protocol"
)

// producer publishes numbered messages to one partition, several at a time, and sends again whatever it got no answer to.
type producer struct {
	w         *world
	r         *record
	id        uint64
	topic     uint16
	partition uint16
	s         *session
	at        replica.NodeID
	acked     uint64 // everything up to here
	limit     uint64
	pipeline  uint64
	pace      time.Duration
	v2        bool    // it sends batches where the node offers them
	queues    *queues // if set, it gives the messages their keys
	pumping   bool
	broken    bool            // an answer to it was an error
	sent      map[uint64]bool // since it connected
	timer     int
	failed    int // how often it has connected in vain, since a message was acknowledged
}

// valueOf is the content of a message: it tells everything about it.
func valueOf(producer, seq uint64) []byte {
	b := make([]byte, 16+int(producer*7+seq*13)%200)
	binary.BigEndian.PutUint64(b, producer)
	binary.BigEndian.PutUint64(b[8:], seq)
	return b
}

// isValueOf tells whether b is valueOf(producer, seq).
func isValueOf(b []byte, producer, seq uint64) bool {
	return len(b) == 16+int(producer*7+seq*13)%200 &&
		binary.BigEndian.Uint64(b) == producer && binary.BigEndian.Uint64(b[8:]) == seq && bytes.Count(b[16:], []byte{0}) == len(b)-16
}

// begin connects, to the node named or any.
func (p *producer) begin(to replica.NodeID) {
	if p.s != nil {
		p.s.close()
	}
	if to == 0 {
		to = replica.NodeID(p.w.rng.IntN(3) + 1)
	}
	p.at = to
	p.s = p.w.dial(p.w.hosts[to-1])
	p.sent, p.broken = map[uint64]bool{}, false
	p.timer++
	if p.s == nil {
		p.again(0)
		return
	}
	p.s.onEnd = func() { p.again(0) }
	if !p.r.fades {
		p.s.readBackEvery(readBackSample, p.topic, p.partition)
	}
	p.pump()
	p.watch()
}

// maxDoublings is how often a producer waits twice as long as before, like the client library does.
const maxDoublings = 3

// again reconnects after a pause, which doubles with each failure unless a leader was named.
func (p *producer) again(to replica.NodeID) {
	p.timer++
	mine := p.timer
	pause := p.w.between(5*time.Millisecond, 60*time.Millisecond)
	if to == 0 {
		pause <<= min(p.failed, maxDoublings)
		p.failed++
	}
	p.w.after(pause, func() {
		if p.timer == mine {
			p.begin(to)
		}
	})
}

// watch gives up a connection on which nothing happens.
func (p *producer) watch() {
	mine, acked := p.timer, p.acked
	p.w.after(time.Second, func() {
		switch {
		case p.timer != mine || p.done():
		case p.acked == acked:
			p.begin(0)
		default:
			p.watch()
		}
	})
}

func (p *producer) done() bool { return p.acked >= p.limit }

// pumpLater pumps after a moment, once for all answers that come until then.
func (p *producer) pumpLater() {
	if p.pumping {
		return
	}
	p.pumping = true
	p.w.after(p.w.between(0, p.pace), func() {
		p.pumping = false
		if p.s != nil {
			p.pump()
		}
	})
}

// pump sends what may be sent.
func (p *producer) pump() {
	last := min(p.acked+p.pipeline, p.limit)
	for seq := p.acked + 1; seq <= last; {
		f := p.frame(seq, last)
		if !p.sent[seq] {
			p.sent[seq] = true
			p.send(f)
		}
		seq += f.count
	}
}

func (p *producer) send(f framing) {
	s, committed := p.s, p.r.commits[p.partition]
	m := protocol.Pub{
		TopicID: p.topic, Partition: p.partition, ProducerID: p.id, ProducerSeq: f.first, Value: valueOf(p.id, f.first),
		Flags: uint16(protocol.DurabilityQuorum),
	}
	if delay := p.w.delayOf([2]uint64{p.id, f.first}); delay > 0 {
		m.Flags |= protocol.PubFlagDelay
		m.DelayMs = uint32(delay.Milliseconds())
	}
	done := func(res protocol.PubResult, err error) {
		switch {
		case s != p.s:
		case errors.Is(err, protocol.CodeBatchOverlap):
			p.w.fail("producer %d resent batch %+v unchanged, and it was refused as overlapping", p.id, f)
		case err != nil:
			p.broken = true
			p.again(leaderOf(err))
		default:
			p.acknowledged(f, committed, res)
		}
	}
	switch {
	case p.queues != nil:
		p.queues.publish(s, m, f, done)
	case f.batched:
		s.publishBatch(batchOf(&m, f), done)
	default:
		s.publish(m, done)
	}
}

func (p *producer) acknowledged(f framing, committed uint64, res protocol.PubResult) {
	if f.count > 1 && res.Flags&protocol.ResultFlagDeduplicated != 0 {
		p.w.count(duplicateBatch)
	}
	for i := range f.count {
		p.r.acknowledged(p.topic, p.partition, p.id, f.first+i, committed, res)
		res.Sequence++
	}
	if p.broken {
		return // what got an error may have been stored: it is sent again
	}
	if f.first == p.acked+1 {
		p.acked, p.failed = p.acked+f.count, 0
	} else if f.first > p.acked {
		p.w.fail("producer %d received responses out of order: %d after %d", p.id, f.first, p.acked)
	}
	p.pumpLater()
}
