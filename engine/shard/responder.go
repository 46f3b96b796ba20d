package shard

import (
	"sync/atomic"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// pendingResponse stands for the OKs of requestCount consecutive requests of one client, starting at firstRequestID.
// The requests' first messages have consecutive sequences, starting at firstSeq.
type pendingResponse struct {
	client         port.Client
	appendReq      *port.Append // set by Shard.AddAppend; replaces client
	partition      *partition
	firstRequestID uint64
	firstSeq       wal.Sequence
	requestCount   uint32
	op             protocol.Op
	flags          uint8
	durability     protocol.Durability
}

// okResponseBatch gathers the OKs for a client's consecutive requests, so that passing them to the client takes its
// lock only once.
type okResponseBatch struct {
	client                       port.Client
	firstRequestID, endRequestID uint64 // frames responds to these requests; the end is exclusive
	frames                       []byte
}

// maxOKResponseBatchBytes is the size in bytes at which an okResponseBatch is passed to its client.
const maxOKResponseBatchBytes = 16 << 10

// responder encodes a shard's responses to publishes and passes them to the clients.
type responder struct {
	timer        *publishTimer
	refusedCount *atomic.Uint64

	pendingOKs     okResponseBatch     // OKs not yet passed to their client
	clientsToFlush []port.Client       // clients with responses to flush
	freeLists      [][]pendingResponse // emptied slices for reuse
	scratchFrame   []byte
}

// sendOK queues an OK for each request that a pendingResponse covers. They reach the client no later than the next
// flush.
func (r *responder) sendOK(a *pendingResponse, epoch wal.Epoch) {
	if a.appendReq != nil {
		finishAppend(a.appendReq, a.partition, uint64(a.firstSeq))
		return
	}
	b := &r.pendingOKs
	res := protocol.PubResult{
		Durability: reportedDurability(a.durability), LeaderEpoch: uint64(epoch),
		CommitSeq: uint64(a.partition.lastCommittedSeq), Flags: a.flags,
	}
	for i := uint64(0); i < uint64(a.requestCount); i++ {
		if b.client != a.client || b.endRequestID != a.firstRequestID+i || len(b.frames) >= maxOKResponseBatchBytes {
			r.deliverOKs()
			b.client, b.firstRequestID, b.endRequestID = a.client, a.firstRequestID+i, a.firstRequestID+i
		}
		res.Sequence = uint64(a.firstSeq) + i
		if a.op == protocol.OpPubBatch {
			b.frames = res.AppendBatchOK(b.frames)
		} else {
			b.frames = res.AppendOK(b.frames)
		}
		b.endRequestID++
	}
}

func (r *responder) deliverOKs() {
	b := &r.pendingOKs
	if b.client == nil {
		return
	}
	b.client.CompleteRun(b.firstRequestID, b.frames, len(b.frames)/int(b.endRequestID-b.firstRequestID))
	r.markForFlush(b.client)
	b.client, b.frames = nil, b.frames[:0]
}

// reportedDurability returns the durability to put in an OK. A flush on a standalone broker counts as quorum
// durability.
func reportedDurability(asked protocol.Durability) protocol.Durability {
	if asked == protocol.DurabilityTopic {
		return protocol.DurabilityQuorum
	}
	return asked
}

func (r *responder) refusePublish(req *pubRequest, code protocol.ErrorCode, text string) {
	r.refusedCount.Add(1)
	if req.appendReq != nil {
		refuseAppend(req.appendReq, code, text, false)
		return
	}
	r.scratchFrame = protocol.AppendErr(r.scratchFrame[:0], code, req.op, text)
	req.client.Complete(req.requestID, r.scratchFrame)
	r.markForFlush(req.client)
}

func (r *responder) refuseRound(pending *pendingRound, f *port.Refusal) {
	for i := range pending.responses {
		a := &pending.responses[i]
		if a.appendReq != nil {
			refuseAppend(a.appendReq, f.Code, f.Text, true)
			continue
		}
		r.scratchFrame = protocol.AppendErr(r.scratchFrame[:0], f.Code, a.op, f.Text)
		for j := uint32(0); j < a.requestCount; j++ {
			a.client.Complete(a.firstRequestID+uint64(j), r.scratchFrame)
		}
		r.markForFlush(a.client)
	}
	clear(pending.responses)
	pending.responses = pending.responses[:0]
	pending.timing.clearWaiting()
}

// markForFlush adds a client to the list for the next flush. It avoids a duplicate entry only if the client is the last
// one in the list, which is the common case.
func (r *responder) markForFlush(c port.Client) {
	if n := len(r.clientsToFlush); n > 0 && r.clientsToFlush[n-1] == c {
		return
	}
	r.clientsToFlush = append(r.clientsToFlush, c)
}

// flush flushes each connection that got responses.
func (r *responder) flush() {
	r.deliverOKs()
	port.FlushAll(r.clientsToFlush)
	clear(r.clientsToFlush)
	r.clientsToFlush = r.clientsToFlush[:0]
	r.timer.onResponded()
}

// recycleList empties a round's list of responses and keeps its memory for a later round.
func (r *responder) recycleList(pending *pendingRound) {
	clear(pending.responses)
	if len(r.freeLists) < 4 {
		r.freeLists = append(r.freeLists, pending.responses[:0])
	}
	pending.responses = nil
}

// newList returns an empty list for a round's responses, if possible with the memory of an earlier one.
func (r *responder) newList() (list []pendingResponse) {
	if n := len(r.freeLists); n > 0 {
		list, r.freeLists = r.freeLists[n-1], r.freeLists[:n-1]
	}
	return list
}

func finishAppend(a *port.Append, part *partition, first uint64) {
	a.First, a.Committed, a.Last, a.Code = first, uint64(part.lastCommittedSeq), uint64(part.lastAppendedSeq), 0
	a.Sink.Appended(a)
}

func refuseAppend(a *port.Append, code protocol.ErrorCode, text string, uncertain bool) {
	a.Code, a.Text, a.Uncertain = code, text, uncertain
	a.Sink.Appended(a)
}
