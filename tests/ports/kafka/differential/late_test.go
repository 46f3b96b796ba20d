//go:build interop

package differential

import "github.com/twmb/franz-go/pkg/kmsg"

// A client that gets no response in time sends its request again on a new connection, and the first copy may arrive
// much later. The test counts such a delay in moves, so both brokers see the same order however busy the machine is.

// maxLate is how many requests of a seed are under way. Older ones are lost.
const maxLate = 6

// transmit calls deliver, which sends a prepared request: now, during a later move, or both.
func (r *run) transmit(deliver func()) {
	n := r.IntN(100)
	if n < 30 {
		r.late = append(r.late[max(0, len(r.late)-maxLate+1):], deliver)
	}
	if n >= 8 {
		deliver()
	}
}

// deliverLate delivers a delayed or repeated request. It may come yet again.
func (r *run) deliverLate() {
	if len(r.late) > 0 {
		pick(r, r.late...)()
	}
}

// repeatTransaction repeats each request of a transaction at once, after its end, or in the middle of the next one.
// Random moves seldom get that far.
func repeatTransaction(r *run) {
	t, to := pick(r, r.transactions.ids...), r.transactionalPartitions()[0]
	var sent []kmsg.Request
	send := func(req kmsg.Request) {
		sent = append(sent, req)
		for range pick(r, 1, 1, 2) {
			r.transact(t, req)
		}
	}
	write := func() {
		if !t.v2 {
			send(r.addRequest(t, to))
		}
		send(r.writeRequest(t, to))
	}
	write()
	if !t.v2 {
		send(r.addOffsetsRequest(t))
	}
	send(r.stageRequest(t, r.offsetsGroup(), to))
	send(r.endRequest(t, r.chance(50)))
	late := some(r, len(sent), sent)
	if r.chance(70) {
		write()
	}
	for _, req := range late {
		r.transact(t, req)
	}
	write()
	send(r.endRequest(t, r.chance(50)))
	r.fetchStaged(r.offsetsGroup())
	r.compareConsumers()
}

// changeProtocol has an id go from transaction.version 2 to the original protocol, while an EndTxn is repeated in both.
func changeProtocol(r *run) {
	t := r.newTransactor(r.unlistedID())
	r.transact(t, r.addOffsetsRequest(t))
	t.v2 = true
	end := r.endRequest(t, r.chance(50))
	t.v2 = false
	oldEnd := r.endRequest(t, r.chance(50))
	r.transact(t, end)
	r.transact(t, oldEnd)
	r.transact(t, r.addOffsetsRequest(t))
	r.transact(t, r.endRequest(t, r.chance(50)))
	r.transact(t, end)
	r.transact(t, oldEnd)
	stale := since(r, namedInit, r.initRequest(t.id))
	stale.ProducerID, stale.ProducerEpoch = end.ProducerID, end.ProducerEpoch
	r.transact(t, stale)
}

// writeAfterLateBatch repeats a batch between two transactions of the original protocol. Kafka then waits for that
// sequence, and refuses the right one until the epoch changes.
func writeAfterLateBatch(r *run) {
	t, to := r.newTransactor(r.unlistedID()), partition{r.scratchTopic(nil), 0}
	t.v2 = false
	add, batch := r.addRequest(t, to), r.writeRequest(t, to)
	for _, req := range []kmsg.Request{add, batch, r.endRequest(t, true), batch, add} {
		r.transact(t, req)
	}
	r.askVerified(afterLateBatch, r.writeRequest(t, to))
	r.transact(t, r.endRequest(t, false))
}
