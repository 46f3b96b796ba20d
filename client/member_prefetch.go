package client

import (
	"context"

	"github.com/mortarmq/mortarmq/protocol"
)

// onMessageRef handles a MSG_REF.
func (mb *member) onMessageRef(payload []byte) error {
	var m protocol.MsgRef
	if err := m.Decode(payload); err != nil {
		return err
	}
	if mb.prefetcher == nil {
		mb.startPrefetching()
	}
	if m.Kind != protocol.RefDeliver {
		mb.prefetcher.onReferral(&m, mb.ensurePartition(m.Partition))
		return nil
	}
	pieces, cost, err := mb.prefetcher.takeLeased(&m)
	d := delivery{partition: m.Partition, attempt: 1, id: m.DeliveryID, ownershipEpoch: m.OwnershipEpoch}
	least := mb.prepareStoredBatchDelivery(&d)
	mb.prefetcher.copyOnArrival.Store(least != minWholeBatchForRunBatch)
	for i := 0; err == nil && i < len(pieces); i++ {
		count := pieces[i].count()
		err = mb.deliverPrefetched(d, &pieces[i], cost, count >= least)
		d.id += uint64(count)
	}
	clear(pieces)
	return err
}

// deliverPrefetched queues the messages of a prefetched record. cost is the credit in bytes that the leader has charged
// for each message. If the argument whole is true, a stored batch is queued as a single Message; see member_runs.go.
func (mb *member) deliverPrefetched(d delivery, p *prefetchedRecord, cost int, whole bool) error {
	switch {
	case p.storedBatch == nil:
		p.single.Size = cost
		return mb.deliver(&d, &p.single)
	case whole:
		return mb.deliverStoredBatch(&d, p.storedBatch, cost*p.count())
	}
	p.storedBatch.Detach()
	s := p.storedBatch.Scanner()
	for ; s.Next(); d.id++ {
		s.Size = cost
		if err := mb.deliver(&d, &s.Stored); err != nil {
			return err
		}
	}
	return s.Err()
}

func (mb *member) startPrefetching() {
	ctx, cancel := context.WithCancel(mb.client.ctx)
	mb.prefetcher = &prefetcher{mu: &mb.mu, sub: &mb.sub, wake: make(chan struct{}, 1), cancel: cancel}
	mb.credit.prefetcher = mb.prefetcher
	f := &followerFetcher{client: mb.client, log: mb.log, topic: mb.topic, binding: &mb.binding, leaderAddr: mb.conn.Addr,
		prefetcher: mb.prefetcher}
	mb.prefetcher.fetcherGoroutine.Go(func() { f.run(ctx) })
}

// stopPrefetching stops the prefetcher after a connection has ended. It must be called without the lock.
func (mb *member) stopPrefetching() {
	if p := mb.prefetcher; p != nil {
		p.cancel()
		p.fetcherGoroutine.Wait()
		mb.mu.Lock()
		defer mb.mu.Unlock()
		mb.prefetcher, mb.credit.prefetcher = nil, nil
	}
}
