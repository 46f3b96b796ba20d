package shard

import (
	"slices"
	"sync"

	"github.com/mortarmq/mortarmq/engine/internal/mpsc"
	"github.com/mortarmq/mortarmq/internal/logevent"
)

// heldRecords are the ledger records that nobody waits for; see port.DeferringLog. They stay outside the shard's inbox,
// so they neither wake the shard nor start a round, and join the next round that something else starts. The delivery
// loop bounds their wait, and the shard needs no timer for them.
type heldRecords struct {
	// mu also covers the moves of the records to and from the inbox. A held record is therefore newer than every ledger
	// record in the inbox, and the ledger's records keep their order.
	mu        sync.Mutex
	proposals []*proposal
}

func (h *heldRecords) add(p *proposal) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.proposals = append(h.proposals, p)
}

func (h *heldRecords) isEmpty() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.proposals) == 0
}

// releaseTo moves the records to the inbox, without waking the shard. A closed inbox drops them.
func (h *heldRecords) releaseTo(inbox *mpsc.Queue[inboxMessage]) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, p := range h.proposals {
		inbox.PushQuietly(inboxMessage{kind: msgPropose, proposal: p})
	}
	h.reset()
}

// drainWith drains the inbox, and appends the held records to its messages if a round is coming. The parameter
// roundComing says that the shard already has work for one. The result joined reports whether any record was appended.
func (h *heldRecords) drainWith(
	inbox *mpsc.Queue[inboxMessage], spare []inboxMessage, roundComing bool,
) (messages []inboxMessage, joined bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	messages = inbox.Drain(spare)
	if len(h.proposals) == 0 || (!roundComing && !slices.ContainsFunc(messages, inboxMessage.needsRound)) {
		return messages, false
	}
	for _, p := range h.proposals {
		messages = append(messages, inboxMessage{kind: msgPropose, proposal: p})
	}
	h.reset()
	return messages, true
}

func (h *heldRecords) reset() {
	clear(h.proposals)
	h.proposals = h.proposals[:0]
}

// onHeldRecordsJoined notes that the shard has taken its held records for the coming round.
func (s *Shard) onHeldRecordsJoined() {
	if s.repl != nil {
		s.repl.progress.hasUnsealedRecords.Store(true) // see Set.AllPublishesCommitted
	}
	if s.stats.HeldRoundCount.Add(1) == 1 {
		s.log.Debug("ACKs have begun to share the flushes of publishes", logevent.RoundHeld.Attr())
	}
}

// needsRound reports whether m has records for a round, or may wait for those that were proposed before it. A function
// may, since it can belong to a backup or a change of role.
func (m inboxMessage) needsRound() bool {
	return m.kind == msgPublish || m.kind == msgPropose || m.kind == msgAtomicWrite || m.kind == msgRunFunc ||
		m.kind == msgClose
}
