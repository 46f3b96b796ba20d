package native

import "fmt"

// inlineResponseBytes is the largest response that a slot stores without allocating. The OK of a PUB has 36 bytes.
const inlineResponseBytes = 38

// minResponseSlots is the size of a connection's first ring of slots; it doubles from there.
const minResponseSlots = 16

type slotState uint8

const (
	slotWaiting      slotState = iota // no response yet
	slotInline                        // the response is in responseSlot.inlineResponse
	slotOverflow                      // the response is in responseSlot.largeResponse
	slotBackpressure                  // the response is Server.pubBackpressureFrame
)

// responseSlot holds the response to one request until all earlier responses are queued.
type responseSlot struct {
	largeResponse  []byte
	state          slotState
	inlineLen      uint8
	inlineResponse [inlineResponseBytes]byte
}

// responseRing restores request order among responses. Requests are numbered from 0. nextRequestToAnswer is the oldest
// request whose response is not queued yet, and the len(slots) requests from it on each have a slot. conn.mu guards it.
type responseRing struct {
	slots               []responseSlot // the length is 0 or a power of two
	nextRequestToAnswer uint64
	freeBuffers         [][]byte // reusable buffers for responseSlot.largeResponse
}

// maxFreeBuffers bounds responseRing.freeBuffers.
const maxFreeBuffers = 64

// slotOf returns the slot of req.
func (r *responseRing) slotOf(req uint64) *responseSlot {
	if req-r.nextRequestToAnswer >= uint64(len(r.slots)) {
		panic(fmt.Sprintf("net/native: answer to request %d, but only %d..%d are open: answered twice, or never asked",
			req, r.nextRequestToAnswer, r.nextRequestToAnswer+uint64(len(r.slots))))
	}
	return &r.slots[req&uint64(len(r.slots)-1)]
}

// skipRequests advances nextRequestToAnswer past n requests whose responses the caller queues directly.
func (r *responseRing) skipRequests(n int) {
	for range n {
		r.slotOf(r.nextRequestToAnswer).assertWaiting(r.nextRequestToAnswer)
		r.nextRequestToAnswer++
	}
}

// grow doubles the ring.
func (r *responseRing) grow() {
	next := make([]responseSlot, max(minResponseSlots, 2*len(r.slots)))
	for i := range r.slots {
		req := r.nextRequestToAnswer + uint64(i)
		next[req&uint64(len(next)-1)] = r.slots[req&uint64(len(r.slots)-1)]
	}
	r.slots = next
}

// put stores a copy of the response to req, which is not the head.
func (r *responseRing) put(req uint64, frame []byte) {
	s := r.slotOf(req)
	s.assertWaiting(req)
	if len(frame) <= inlineResponseBytes {
		s.inlineLen = uint8(copy(s.inlineResponse[:], frame))
		s.state = slotInline
		return
	}
	if n := len(r.freeBuffers); n > 0 {
		s.largeResponse = r.freeBuffers[n-1]
		r.freeBuffers = r.freeBuffers[:n-1]
	}
	s.largeResponse = append(s.largeResponse[:0], frame...)
	s.state = slotOverflow
}

// putBackpressure marks req as a PUB that is refused with the backpressure error.
func (r *responseRing) putBackpressure(req uint64) {
	s := r.slotOf(req)
	s.assertWaiting(req)
	s.state = slotBackpressure
}

func (s *responseSlot) assertWaiting(req uint64) {
	if s.state != slotWaiting {
		panic(fmt.Sprintf("net/native: request %d is answered twice", req))
	}
}

// pop appends the response of the oldest request to out, and reports whether it was ready.
func (r *responseRing) pop(out *outQueue, busy []byte) bool {
	if len(r.slots) == 0 {
		return false
	}
	s := &r.slots[r.nextRequestToAnswer&uint64(len(r.slots)-1)]
	switch s.state {
	case slotWaiting:
		return false
	case slotInline:
		out.copyIn(s.inlineResponse[:s.inlineLen])
	case slotOverflow:
		out.copyIn(s.largeResponse)
		if len(r.freeBuffers) < maxFreeBuffers && cap(s.largeResponse) <= 1024 {
			r.freeBuffers = append(r.freeBuffers, s.largeResponse)
		}
		s.largeResponse = nil
	case slotBackpressure:
		out.copyIn(busy)
	}
	s.state = slotWaiting
	r.nextRequestToAnswer++
	return true
}
