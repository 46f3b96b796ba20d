package client

import (
	"hash/maphash"
	"sync"
)

// maxSpareProducerIDs bounds the memory of spareProducerIDs to about 4 MiB.
const maxSpareProducerIDs = 1 << 16

// spareProducerIDs passes the producer ids of Producers that have ended on to new ones. Each id takes an entry in the
// broker's deduplication table, so a server that keeps opening Producers would otherwise evict those of other clients.
//
// An id is spare only if all its messages have a final response. If the broker has forgotten it, as when the topic was
// recreated, the next Producer gets SEQ_GAP and takes a new one. A nil *spareProducerIDs keeps nothing.
type spareProducerIDs struct {
	mu          sync.Mutex
	byPartition map[uint64][]spareProducerID // by partitionHash
	count       int
}

type spareProducerID struct{ id, nextSeq uint64 }

var partitionHashSeed = maphash.MakeSeed()

func partitionHash(part *producerPartition) uint64 {
	return maphash.String(partitionHashSeed, part.session.topic.Name) + uint64(part.globalID)
}

// take gives part a spare id, if there is one. It must precede the partition's first message.
func (s *spareProducerIDs) take(part *producerPartition) {
	if s == nil || part.producerID == 0 {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	key := partitionHash(part)
	spares := s.byPartition[key]
	if len(spares) == 0 {
		return
	}
	last := len(spares) - 1
	part.producerID, part.nextSeq = spares[last].id, spares[last].nextSeq
	s.byPartition[key] = spares[:last]
	if last == 0 {
		delete(s.byPartition, key)
	}
	s.count--
}

// put keeps the id of a partition whose session has ended, if another Producer can continue its sequence.
func (s *spareProducerIDs) put(part *producerPartition) {
	if s == nil || part.producerID == 0 || part.nextSeq == 1 || part.pendingCount > 0 || part.needsNewProducerID {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for key, spares := range s.byPartition { // in random order, so the ids of deleted topics do not stay
		if s.count < maxSpareProducerIDs {
			break
		}
		s.count -= len(spares)
		delete(s.byPartition, key)
	}
	key := partitionHash(part)
	s.byPartition[key] = append(s.byPartition[key], spareProducerID{part.producerID, part.nextSeq})
	s.count++
}

// noteRefusal records whether the partition can keep its id after a refusal of e that will not be retried. It can if
// the broker has certainly not used e's sequence, because it then refuses all later ones too.
func (s *producerSession) noteRefusal(e *pendingFrame, sequenceUnused bool) {
	switch part := e.part; {
	case s.spareIDs == nil || !sequenceUnused || e.sentBefore:
		part.unusedSeq = 0
	case !part.retrying:
		part.unusedSeq = e.seq
	}
}

// restartSequence prepares part for the renumbering of its queued messages.
func (s *producerSession) restartSequence(part *producerPartition) {
	if part.unusedSeq == 0 {
		part.producerID, part.unusedSeq = s.newProducerID(), 1
	}
	part.nextSeq, part.unusedSeq = part.unusedSeq, 0
}
