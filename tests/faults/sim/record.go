package sim

import (
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// record is what the producers know, and when they did.
type record struct {
	w *world
	// first is when each message was sent for the first time.
	first    map[[2]uint64]time.Duration
	framings map[[2]uint64]framing
	// sentBy is how many distinct messages each producer has sent.
	sentBy map[uint64]uint64
	// at is where each message was acknowledged, who which message has a sequence.
	at  map[[2]uint64]uint64
	who map[place][2]uint64
	// commits are the highest commit points that acknowledgements have told of, by partition.
	commits map[uint16]uint64
	// acks are the acknowledgements, reads the first deliveries of each message, in the order of time.
	acks  []acked
	reads map[place]read
	// fades: messages are removed, so that what was acknowledged need not be on any disk when it is sent again.
	fades bool
	// keyed, if set, sees each delivery first; see compaction.go.
	keyed func(*protocol.Msg)
}

// place is a sequence of a partition.
type place struct {
	topic, partition uint16
	seq              uint64
}

// acked is an acknowledgement that was received.
type acked struct {
	place
	at     time.Duration
	commit uint64
}

// read is a delivery, from when it was sent to when it arrived.
type read struct{ sent, at time.Duration }

func newRecord(w *world) *record {
	return &record{
		w: w, first: map[[2]uint64]time.Duration{}, at: map[[2]uint64]uint64{}, who: map[place][2]uint64{},
		commits: map[uint16]uint64{}, reads: map[place]read{}, framings: map[[2]uint64]framing{},
		sentBy: map[uint64]uint64{},
	}
}

// delayOf is for how long a message is kept from groups.
func (w *world) delayOf(id [2]uint64) time.Duration {
	if id[0] == archiveProducer {
		delay, _ := archiveWaits(id[1])
		return delay
	}
	if w.timers {
		return denseDelay(id)
	}
	if !w.delays || (id[0]*7+id[1])%19 != 0 {
		return 0
	}
	if id[1]%2 == 1 {
		return 6 * time.Second // still waiting when a node has become isolated
	}
	return time.Duration(id[1]%9+1) * 300 * time.Millisecond
}

// sent tells whether a message was.
func (r *record) sent(id [2]uint64) bool { _, ok := r.first[id]; return ok }

func (r *record) published(producer, seq uint64) {
	if id := [2]uint64{producer, seq}; !r.sent(id) {
		r.first[id] = r.w.now
		r.sentBy[producer]++
	}
}

func (r *record) read(p place, sent time.Duration) {
	if _, ok := r.reads[p]; !ok {
		r.reads[p] = read{sent, r.w.now}
	}
}

// acknowledged checks the answer to a publish. committed is what commits had for the partition when that was sent.
func (r *record) acknowledged(topic, partition uint16, producer, seq, committed uint64, res protocol.PubResult) {
	m := [2]uint64{producer, seq}
	if was, ok := r.at[m]; ok && was != res.Sequence {
		r.w.fail("message %v was acknowledged at %d, now at %d", m, was, res.Sequence)
	}
	r.at[m] = res.Sequence
	p := place{topic, partition, res.Sequence}
	if was, ok := r.who[p]; ok && was != m {
		r.w.fail("sequence %d of partition %d was acknowledged for message %v, now for %v", p.seq, p.partition, was, m)
	}
	r.who[p] = m
	if res.CommitSeq < res.Sequence {
		r.w.fail("message %v was acknowledged at %d with the commit point at %d", m, res.Sequence, res.CommitSeq)
	}
	if res.CommitSeq < committed {
		r.w.fail("message %v was acknowledged with the commit point of partition %d at %d, which was at %d before it was sent", m, partition, res.CommitSeq, committed)
	}
	r.commits[partition] = max(r.commits[partition], res.CommitSeq)
	r.acks = append(r.acks, acked{p, r.w.now, res.CommitSeq})
	if !r.fades {
		r.w.visible(p, m)
	}
	if res.Flags&protocol.ResultFlagDeduplicated != 0 {
		r.w.count(duplicateAnswered)
	}
}
