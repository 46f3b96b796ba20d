package client

import "slices"

// heldBatch is a batch whose handler has succeeded, and which the application acknowledges later.
type heldBatch struct {
	acks       batchAcks
	rest       []*Message // not acknowledged yet; each is one message, or stands for a stored batch
	ackedCount int
}

func newHeldBatch(acks batchAcks, claimed []*Message) *heldBatch {
	// The handler has not seen a stored batch that could not be decoded.
	rest := slices.DeleteFunc(slices.Clone(claimed), func(m *Message) bool {
		return m.count() > 1 && m.storedBatch == nil
	})
	return &heldBatch{acks: acks, rest: rest}
}

// ackFirst acknowledges those of the batch's first n messages that are not acknowledged yet.
func (h *heldBatch) ackFirst(n int) {
	if n <= h.ackedCount {
		return
	}
	h.acks.ackAll(h.takeFirst(n))
	if len(h.rest) == 0 {
		h.acks.report()
	}
}

// takeFirst removes from h.rest what is left of the batch's first n messages, and returns it.
func (h *heldBatch) takeFirst(n int) []*Message {
	mb := h.acks.member
	mb.mu.Lock()
	defer mb.mu.Unlock()
	i := 0
	for h.ackedCount < n && i < len(h.rest) {
		if m := h.rest[i]; h.ackedCount+m.count() > n {
			h.rest = slices.Replace(h.rest, i, i+1, mb.splitStoredBatch(nil, m)...)
			continue
		}
		h.ackedCount += h.rest[i].count()
		i++
	}
	taken := h.rest[:i]
	h.rest = h.rest[i:]
	return taken
}
