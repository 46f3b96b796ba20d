package delivery

import (
	"fmt"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/internal/txnrange"
	"github.com/mortarmq/mortarmq/internal/kafkatxn"
)

// KafkaTransactions returns the broker's Kafka transactions. Any goroutine may call it.
func (s *Service) KafkaTransactions() *txnrange.Service { return s.kafkaTxns }

// leadKafkaTransactions starts their coordinator. Where the ranges are in doubt, nothing may be delivered.
func (s *Service) leadKafkaTransactions() {
	errs := s.kafkaTxns.Lead()
	for _, d := range s.loops {
		if err := errs[d.journal]; err != nil {
			d.distrust(d.ledger, fmt.Errorf("journal %d: %w", d.journal, err))
		}
	}
}

// rangedPartitions connects the ranges of Kafka transactions to a loop's partitions. It implements txnrange.Partitions.
type rangedPartitions struct{ d *Loop }

func (x rangedPartitions) Show(rows *txnrange.Partition) {
	d, id := x.d, rows.ID
	if d.host.JournalIncarnation(d.journal, id.Topic) != id.Incarnation {
		return
	}
	p := d.partition(id.Topic, id.Partition)
	if p == nil {
		return
	}
	if p.Transactions = nil; rows.Restricts() {
		p.Transactions = rows
	}
	p.First = max(p.First, rows.Floor)
	d.stableMoved(p)
}

func (x rangedPartitions) Extent(id kafkatxn.Partition) txnrange.Extent {
	if p := x.d.parts.get(id.Topic, id.Partition); p != nil {
		return txnrange.Extent{Start: p.trimmed, Last: p.Last, Damaged: p.damaged}
	}
	return txnrange.Extent{}
}

func (x rangedPartitions) OpenGates(gates []port.Gate) {
	if log, ok := x.d.s.cfg.Log.(port.GateLog); ok {
		log.OpenGates(x.d.journal, gates)
	}
}
