package client

import (
	"slices"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/protocol"
)

// A gateway learns from a round trip that the broker has nothing more on its way. The request is a CREDIT that adds
// nothing. The delivery loop responds to it after the messages that it has sent so far.

// HasQueued reports whether messages have arrived that no Receive has taken.
func (internalAPI) HasQueued(k *Consumer) bool { return !k.inbox.hasNoReadyLanes() }

// AfterRoundTrip calls done, which must not block, once every connected member of a gateway's Consumer has made a round
// trip to its leader. If a connection is lost meanwhile, that may never happen.
func (internalAPI) AfterRoundTrip(k *Consumer, done func()) {
	var pending atomic.Int32
	finishOne := func() {
		if pending.Add(-1) == 0 {
			done()
		}
	}
	pending.Add(1)
	defer finishOne()
	for _, mb := range k.members.sessions() {
		mb.mu.Lock()
		if mb.sub.connected {
			pending.Add(1)
			mb.gateway.roundTrips = append(mb.gateway.roundTrips, finishOne)
			mb.credit.send(&protocol.Credit{Mode: protocol.CreditAdd})
		}
		mb.mu.Unlock()
	}
}

// finishRoundTrips ends the round trips whose CREDIT is no longer in flight.
func (h *gatewayState) finishRoundTrips() {
	finished := len(h.roundTrips)
	for i := 0; i < h.credit.inflight.Len() && finished > 0; i++ {
		if *h.credit.inflight.At(i) == (pendingCredit{mode: protocol.CreditAdd}) {
			finished--
		}
	}
	for _, done := range h.roundTrips[:finished] {
		done()
	}
	h.roundTrips = slices.Delete(h.roundTrips, 0, finished)
}
