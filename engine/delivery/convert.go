package delivery

import "github.com/mortarmq/mortarmq/engine/delivery/ledger"

// OnGroupBecameWorkQueue makes a partitioned group a work queue, once that is committed and its subscriptions are
// closed. The cursors stay, with their retries and delays: both kinds of group have the same ledger records.
func (s *Service) OnGroupBecameWorkQueue(group uint16) {
	g := s.groups[group]
	if g == nil {
		return
	}
	g.workQueue = &workQueue{readyByJournal: make([]readyList, len(s.loops))}
	s.OnGroupConfigured(group)
	s.OnKeyOrderAdded(group)
}

// OnKeyOrderAdded makes a work queue read the keys of its open messages, if it now has order per key.
func (s *Service) OnKeyOrderAdded(group uint16) {
	g := s.groups[group]
	if g == nil {
		return
	}
	for rd := range g.readers() {
		ledger.BeginKeyOrder(rd.cur)
		rd.loop.lagSampler.invalidate(rd)
	}
}
