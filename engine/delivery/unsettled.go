package delivery

import (
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
)

// UnsettledRanges returns the committed messages of a topic that a group has not finished. member is 0 except in a
// broadcast group. Partitions without a cursor are left out. If there are too many gaps to list, a partition's last
// range also covers finished messages.
func (s *Service) UnsettledRanges(group uint16, member uint64, t port.Topic) (all []protocol.UnsettledRange) {
	each := protocol.MaxUnsettledRanges / int(t.Partitions)
	for id := range t.Partitions {
		d := s.loopOf(t.ID, id)
		cur, p := d.ledger.stateMachine.Cursor(ledger.Key{Group: group, Topic: t.ID, Partition: id,
			Member: member}), d.parts.get(t.ID, id)
		if cur == nil || p == nil || !cur.Recorded() {
			continue
		}
		list := cur.Unsettled(ledgerSeq(p.StableEnd()))
		if len(list) > each {
			list[each-1].Last = list[len(list)-1].Last
			list = list[:each]
		}
		for _, r := range list {
			if first, last := max(r.First, ledgerSeq(p.firstSeqAfterPendingTrim())), min(r.Last,
				ledgerSeq(p.StableEnd())); first <= last {
				all = append(all, protocol.UnsettledRange{Partition: id, First: uint64(first), Last: uint64(last)})
			}
		}
	}
	return all
}
