package shard

import (
	"encoding/binary"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// gates has the epoch of each Kafka producer with an open transaction in a partition. It is nil if there is none. It
// follows the journal's end, not its commit point: a batch commits only after the write that opened its gate.
type gates map[uint64]uint16

// check returns why a publish may not pass, or 0. A publish outside the transaction of its producer may not, because an
// abort would hide it.
func (g gates) check(r *pubRequest) (protocol.ErrorCode, string) {
	epoch, open := g[r.producerID]
	switch transactional := r.typed != nil && r.typed.Transactional; {
	case mutant.Is("kafka-tx-no-gate"):
	case !transactional && open:
		return protocol.CodeTxUnknown, "this producer id has an open Kafka transaction here: use another id"
	case !transactional:
	case open && epoch > r.typed.Producer.Epoch:
		return protocol.CodeProducerEpochStale, "a newer epoch of the producer has a transaction in the partition"
	case !open || epoch < r.typed.Producer.Epoch:
		return protocol.CodeTxUnknown, "the producer has no open transaction that includes the partition"
	}
	return 0, ""
}

// passGate refuses a publish that may not pass, and reports whether it may.
func (s *Shard) passGate(p *partition, r *pubRequest) bool {
	code, text := p.gates.check(r)
	if code != 0 {
		s.refuse(r, code, text)
	}
	return code == 0
}

// gated returns the partition of a gate, or nil if its topic was deleted.
func (s *Shard) gated(g *port.Gate) *partition {
	if s.gone.has(g.Topic) || g.Incarnation != s.recycler.of(g.Topic) {
		return nil
	}
	return s.partitionOf(g.Topic, g.Partition)
}

// stamp puts the partitions' present ends into w.
func (s *Shard) stamp(w *port.Write) {
	for i := range w.Stamps {
		st := &w.Stamps[i]
		var seq wal.Sequence
		switch p := s.gated(&st.Gate); {
		case st.At == 0:
			continue
		case p == nil:
		case st.Opens:
			seq = p.last + 1
		case p.endLost:
			seq = port.UnknownEnd
		default:
			seq = p.last
		}
		binary.BigEndian.PutUint64(w.Changes.Bytes()[st.At:], uint64(seq))
	}
}

func (s *Shard) setGate(g *port.Gate, open bool) {
	switch p := s.gated(g); {
	case p == nil:
	case !open:
		if delete(p.gates, g.Producer); len(p.gates) == 0 {
			p.gates = nil
		}
	case p.gates == nil:
		p.gates = gates{g.Producer: g.Epoch}
	default:
		p.gates[g.Producer] = g.Epoch
	}
}

// OpenGates implements port.GateLog.
func (j *journals) OpenGates(journal int, list []port.Gate) {
	s := j.set[journal]
	s.do(func() {
		for i := range list {
			s.setGate(&list[i], true)
		}
	})
}

// heldAppends delays the outcome of transactional appends until the delivery loop has been given their rounds.
//
// A leader responds as soon as a majority has a round, which may be before its own flush. The producer could then
// commit through journal 0, and a backup's cut would hold the decision without the batches.
type heldAppends struct{ container.Deque[heldAppend] }

type heldAppend struct {
	response
	round wal.RoundNumber
}

// hold takes a successful append unless its outcome can be reported now.
func (h *heldAppends) hold(s *Shard, a *response) bool {
	if !a.typed.Transactional || s.id == 0 || s.repl == nil {
		return false
	}
	n := s.repl.emitted()
	if n > 0 {
		h.Push(heldAppend{*a, s.inFlight.At(n - 1).round})
	}
	return n > 0
}

// release reports the outcomes that need not wait any longer. Once this node stops leading, it takes no cut and accepts
// no commit.
func (h *heldAppends) release(s *Shard) {
	for h.Len() > 0 && (h.Front().round <= s.published || !s.repl.leading || s.failure.Load() != nil) {
		a := h.Pop()
		finishAppend(a.typed, a.part, uint64(a.seq))
	}
}
