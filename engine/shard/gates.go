package shard

import (
	"encoding/binary"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// txnProducerEpochs maps each Kafka producer with an open transaction in a partition to its epoch. An entry is called a
// "gate": the producer may append transactional batches only while its entry exists. The map is nil if it is empty.
//
// Gates open and close when a port.Write is appended, not when it commits. That is safe because a batch commits only
// after the write that opened its gate.
type txnProducerEpochs map[uint64]uint16

// check returns an error code and text if a publish does not match its producer's transaction state, and otherwise the
// code 0. A producer with an open transaction may not publish outside it, because an abort would hide that message too.
func (g txnProducerEpochs) check(r *pubRequest) (protocol.ErrorCode, string) {
	epoch, open := g[r.producerID]
	switch transactional := r.appendReq != nil && r.appendReq.Transactional; {
	case mutant.Is("kafka-tx-no-gate"):
	case !transactional && open:
		return protocol.CodeTxUnknown, "this producer id has an open Kafka transaction here: use another id"
	case !transactional:
	case open && epoch > r.appendReq.Producer.Epoch:
		return protocol.CodeProducerEpochStale, "a newer epoch of the producer has a transaction in the partition"
	case !open || epoch < r.appendReq.Producer.Epoch:
		return protocol.CodeTxUnknown, "the producer has no open transaction that includes the partition"
	}
	return 0, ""
}

// admitTxnPublish reports whether a publish matches its producer's Kafka transaction state in the partition. If it does
// not, admitTxnPublish sends the refusal.
func (s *Shard) admitTxnPublish(p *partition, r *pubRequest) bool {
	code, text := p.openTxnProducers.check(r)
	if code != 0 {
		s.responder.refusePublish(r, code, text)
	}
	return code == 0
}

// partitionOfGate returns the partition of a gate, or nil if its topic was deleted.
func (t *partitionTable) partitionOfGate(g *port.Gate) *partition {
	if t.isGone(g.Topic, g.Incarnation) {
		return nil
	}
	return t.ensure(g.Topic, g.Partition)
}

// fillPartitionEnds writes a sequence into w's ledger record for each of w.GateChanges. That is the partition's next
// sequence if the change opens a gate, and its last sequence if the change closes one.
func (t *partitionTable) fillPartitionEnds(w *port.Write) {
	for i := range w.GateChanges {
		st := &w.GateChanges[i]
		var seq wal.Sequence
		switch p := t.partitionOfGate(&st.Gate); {
		case st.SequenceOffset == 0:
			continue
		case p == nil:
		case st.Opens:
			seq = p.lastAppendedSeq + 1
		case p.endUnknown:
			seq = port.UnknownPartitionEnd
		default:
			seq = p.lastAppendedSeq
		}
		binary.BigEndian.PutUint64(w.Changes.Bytes()[st.SequenceOffset:], uint64(seq))
	}
}

func (t *partitionTable) setTxnGate(g *port.Gate, open bool) {
	switch p := t.partitionOfGate(g); {
	case p == nil:
	case !open:
		delete(p.openTxnProducers, g.Producer)
		if len(p.openTxnProducers) == 0 {
			p.openTxnProducers = nil
		}
	case p.openTxnProducers == nil:
		p.openTxnProducers = txnProducerEpochs{g.Producer: g.Epoch}
	default:
		p.openTxnProducers[g.Producer] = g.Epoch
	}
}

// OpenGates implements port.GateLog.
func (j *journalPort) OpenGates(journal int, list []port.Gate) {
	s := j.shards[journal]
	s.post(func() {
		for i := range list {
			s.partitions.setTxnGate(&list[i], true)
		}
	})
}
