package delivery

import (
	"cmp"
	"fmt"

	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/txn/txnrange"
	"github.com/mortarmq/mortarmq/internal/kafkatxn"
	"github.com/mortarmq/mortarmq/wal"
)

// KafkaTransactions returns the broker's Kafka transactions. Any goroutine may call it.
func (s *Service) KafkaTransactions() *txnrange.Service { return s.kafkaTxns }

// leadKafkaTransactions starts the coordinator of Kafka transactions. If a journal's transaction ranges cannot be
// loaded, delivery stops there, since it could expose aborted messages.
func (s *Service) leadKafkaTransactions() {
	errs := s.kafkaTxns.StartLeading()
	for _, d := range s.loops {
		if err := errs[d.journal]; err != nil {
			d.failLedger(d.ledger, fmt.Errorf("journal %d: %w", d.journal, err))
		}
	}
}

// kafkaTxnPartitions gives package txnrange, which tracks open and aborted Kafka transactions, access to a loop's
// partitions. It implements txnrange.PartitionAccess.
type kafkaTxnPartitions struct{ loop *Loop }

func (x kafkaTxnPartitions) ApplyRanges(rows *txnrange.Partition) {
	d, id := x.loop, rows.ID
	if d.host.JournalIncarnation(d.journal, id.Topic) != id.Incarnation {
		return
	}
	p := d.ensurePartition(id.Topic, id.Partition)
	if p == nil {
		return
	}
	p.Transactions = nil
	if rows.RestrictsReaders() {
		p.Transactions = rows
	}
	p.First = max(p.First, rows.LowestReadable)
	d.onStableEndMoved(p)
}

func (x kafkaTxnPartitions) Extent(id kafkatxn.Partition) txnrange.Extent {
	if p := x.loop.parts.get(id.Topic, id.Partition); p != nil {
		return txnrange.Extent{
			Start: p.TrimmedBefore, Last: p.Last, Quarantined: p.quarantined, MissingFromMetadata: p.keptAsOrphan,
		}
	}
	return txnrange.Extent{}
}

func (x kafkaTxnPartitions) OpenGates(gates []port.Gate) {
	if log, ok := x.loop.service.cfg.Journals.(port.GateLog); ok {
		log.OpenGates(x.loop.journal, gates)
	}
}

func (x kafkaTxnPartitions) UsesTestLimits() bool { return x.loop.service.cfg.UsesTestLimits }

func (x kafkaTxnPartitions) ReadControlRecord(id kafkatxn.Partition, at wal.Sequence, then func([]byte, error)) {
	d := x.loop
	switch p := d.parts.get(id.Topic, id.Partition); {
	case p == nil || d.host.JournalIncarnation(d.journal, id.Topic) != id.Incarnation:
		then(nil, logread.ErrTopicGone)
	case at < p.First || at > p.Last:
		then(nil, nil)
	default:
		d.diskReads.Get(&p.Partition, at, 1, func(o logread.Outcome) {
			// If the store no longer has the record, it has applied a trim that this loop has not seen yet. That is
			// reported as the temporary error ErrNoMemory, so that the caller retries.
			if o.Err != nil || at < o.Oldest {
				then(nil, cmp.Or(o.Err, wal.ErrNoMemory))
			} else {
				then(controlRecordValue(o.Records, at), nil)
			}
		})
	}
}

// controlRecordValue returns the value of the first record in records if it is a control record with the given
// sequence. Otherwise it returns nil.
func controlRecordValue(records []byte, at wal.Sequence) []byte {
	var rec wal.Record
	wal.PeekRecord(records, &rec)
	if rec.Sequence != at || rec.Flags&wal.FlagControl == 0 {
		return nil
	}
	return rec.Value
}
