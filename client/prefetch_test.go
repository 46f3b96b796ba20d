package client

import (
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// referredRun is a consumer whose leader and follower the test plays. The broker's lock guards the fields.
type referredRun struct {
	*batchRun
	t        *testing.T
	follower *fakeConn
	fetches  []protocol.Fetch
	reports  []protocol.Prefetched
}

// refer begins a referral of partition 0.
func refer(t *testing.T, consumer *batchRun, from uint64) *referredRun {
	r := &referredRun{batchRun: consumer, t: t}
	located := protocol.LocateResult{TopicID: uint32(r.Topic().ID), Partitions: 2, Role: protocol.NodeFollowing}
	r.broker.inspect(func() { r.broker.Features |= protocol.FeatureFollowerReads })
	r.broker.hook(func(c *fakeConn, op protocol.Op, payload []byte) ([]byte, bool, bool) {
		var fetch protocol.Fetch
		var report protocol.Prefetched
		switch {
		case op == protocol.OpDeclare:
			return located.AppendOK(nil), true, false
		case op == protocol.OpFetch && fetch.Decode(payload) == nil:
			r.follower, r.fetches = c, append(r.fetches, fetch)
			return nil, true, false
		case op == protocol.OpPrefetched && report.Decode(payload) == nil:
			r.reports = append(r.reports, report)
			return protocol.AppendOKEmpty(nil, op), true, false
		}
		return nil, false, false
	})
	r.pushRef(protocol.MsgRef{Kind: protocol.RefBegin, Sequence: from})
	return r
}

func (r *referredRun) pushRef(m protocol.MsgRef) {
	m.OwnershipEpoch = 1
	r.broker.inspect(func() { r.broker.groups["billing"].conn.push(m.AppendFrame(nil)) })
}

func (r *referredRun) lease(first uint64, count uint16) {
	r.pushRef(protocol.MsgRef{Kind: protocol.RefDeliver, Sequence: first, Count: count, DeliveryID: 5000 + first})
}

// respond waits until the latest FETCH is for a position, and sends frames.
func (r *referredRun) respond(position uint64, frames ...[]byte) {
	r.t.Helper()
	eventually(r.t, r.broker, "the FETCH has arrived", func() bool {
		return len(r.fetches) > 0 && r.fetches[len(r.fetches)-1].Position == position
	})
	r.broker.inspect(func() { r.follower.push(slices.Concat(frames...)) })
}

func (r *referredRun) requireReports(counts ...uint16) {
	r.t.Helper()
	eventually(r.t, r.broker, "the leader has the reports", func() bool {
		return slices.EqualFunc(r.reports, counts, func(m protocol.Prefetched, n uint16) bool { return m.Count == n })
	})
}

func recordsFrame(records ...[]byte) []byte {
	return (&protocol.Records{Records: slices.Concat(records...)}).AppendFrame(nil)
}

func storedRun(first uint64, count int) []byte { return runFrame(first, count, 1).Records }

var fetchDone = new(protocol.FetchResult).AppendOK(nil)

func TestPrefetch_PipelinesFetchesUpToItsLimit(t *testing.T) {
	t.Parallel()
	r := refer(t, startReceiving(t, ConsumerOptions{}), 1)
	r.respond(1)
	r.pushRef(protocol.MsgRef{Kind: protocol.RefBegin, Partition: 1, Sequence: 500})
	r.await(t, "both are referred", func(mb *member) bool { return len(mb.prefetcher.referrals) == 2 })
	r.respond(1, recordsFrame(storedRun(1, 10)))
	eventually(t, r.broker, "three fetches are in flight", func() bool { return len(r.fetches) == 3 })

	r = refer(t, startReceiving(t, ConsumerOptions{}), 1)
	for i := range uint64(maxResponsesPerReferral) {
		r.respond(1+10*i, recordsFrame(storedRun(1+10*i, 10)), fetchDone)
	}
	r.requireReports(10, 10, 10, 10)
	if next, _ := r.sole().prefetcher.nextFetch(func(*assignedPartition) bool { return false }); next != nil {
		t.Error("more may be fetched before anything is leased")
	}
	r.lease(1, 10)
	r.respond(41, fetchDone)
	r.requireReports(10, 10, 10, 10, 0)
}

func TestPrefetch_LeasesMayEndAnywhereInABatch(t *testing.T) {
	t.Parallel()
	r := refer(t, startReceiving(t, ConsumerOptions{}), 6)
	r.respond(6, recordsFrame(storedRun(1, 100), storedRun(101, 1), storedRun(102, 99)), fetchDone)
	r.requireReports(195)
	next := uint64(6)
	for _, count := range []int{1, 70, 23, 60, 41} {
		r.lease(next, uint16(count))
		r.ackAll(t, r.take(t, next, count))
		next += uint64(count)
	}
	r.requireAcked(t, sequences(6, 195), 195)
	r.requireCreditBytes(t, 195*int(r.reports[0].MessageBytes))
	r.locked(func(mb *member) {
		_, _, err := mb.prefetcher.takeLeased(&protocol.MsgRef{Sequence: next, Count: 1})
		if err == nil || mb.prefetcher.bufferedBytes != 0 {
			t.Errorf("a lease beyond the reports: %v, with %d bytes held", err, mb.prefetcher.bufferedBytes)
		}
	})
}

func TestPrefetch_KeepsBatchesWholeAndWidensTheWindowForRunBatch(t *testing.T) {
	t.Parallel()
	r := refer(t, startBatchRun(t, ConsumerOptions{}), 1)
	r.respond(1, recordsFrame(storedRun(1, 100)), fetchDone)
	r.requireReports(100)
	r.lease(1, 60)
	r.next(t, 1, 60)
	r.await(t, "one run is unfinished in a wide window", func(mb *member) bool {
		return mb.ensurePartition(0).unfinishedHead.count() == 60 && mb.credit.windowCount == runBatchCreditCount
	})
	r.results <- nil
	r.lease(61, 40)
	r.next(t, 61, 40)
	r.results <- nil
	r.requireAcked(t, sequences(1, 100), 100)
}

func TestPrefetch_DoesNotDelayTheAckThatAnOrderedGroupWaitsFor(t *testing.T) {
	t.Parallel()
	r := refer(t, startReceiving(t, ConsumerOptions{}), 1)
	r.stopCreditTimer()
	r.respond(1, recordsFrame(storedRun(1, 10)), fetchDone)
	r.requireReports(10)
	r.lease(1, 1)
	r.ackAll(t, r.take(t, 1, 1))
	r.requireAcked(t, []uint64{1}, 0)
}

func TestPrefetch_ResumesAfterAResponseThatWasCutShort(t *testing.T) {
	t.Parallel()
	r := refer(t, startReceiving(t, ConsumerOptions{}), 1)
	large := batchRecord(1, repeatedBatch(batch.Message{Value: make([]byte, maxDecodedBytes/4)}, 4, batch.Zstd))
	r.respond(1, recordsFrame(large, storedRun(5, 10)), fetchDone)
	r.respond(15, recordsFrame(storedRun(15, 7)), fetchDone)
	r.respond(5, recordsFrame(storedRun(5, 10)), fetchDone)
	r.requireReports(4, 10)
}

func TestPrefetch_ReturnsTheBacklogToTheLeader(t *testing.T) {
	t.Parallel()
	corrupt := storedRun(11, 10)
	corrupt[len(corrupt)-2]++
	for name, response := range map[string][]byte{
		"a gap":          recordsFrame(storedRun(12, 10)),
		"a wrong sum":    recordsFrame(corrupt),
		"a short record": recordsFrame(corrupt[:60]),
		"a refusal":      protocol.AppendErr(nil, protocol.CodeCatchupRequired, protocol.OpFetch, ""),
	} {
		t.Run(name, func(t *testing.T) {
			r := refer(t, startReceiving(t, ConsumerOptions{}), 1)
			r.respond(1, recordsFrame(storedRun(1, 10)), fetchDone)
			r.respond(11, response)
			r.requireReports(10, 0)
			r.lease(1, 10)
			r.take(t, 1, 10)
		})
	}
}
