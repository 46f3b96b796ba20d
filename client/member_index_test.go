package client

import "testing"

func TestRedeliveries_InBulkEndTheirOwnMessagesWithoutAScanEach(t *testing.T) {
	t.Parallel()
	const singles, runLen = 2000, 100
	r := startBatchRun(t, ConsumerOptions{})
	r.deliver(runFrame(1, 1, 1))
	r.next(t, 1, 1) // all others wait behind this one
	for _, sequence := range sequences(2, singles) {
		r.deliver(runFrame(sequence, 1, 1))
	}
	const run, last = singles + 2, singles + 1 + runLen
	r.deliver(runFrame(run, runLen, 1))
	for sequence := uint64(last); sequence > 2; sequence-- {
		if sequence != run {
			r.deliver(runFrame(sequence, 1, 2))
		}
	}
	r.deliver(runFrame(last, 1, 3), runFrame(last+1, 1, 2))
	r.awaitArrival(t, last+1)

	mb := r.sole()
	mb.mu.Lock()
	defer mb.mu.Unlock()
	part := mb.ensurePartition(0)
	mb.splitStoredBatch(nil, part.unfinishedIndex.find(part.unfinishedHead, run))
	attempts, unfinished := map[uint64]uint16{1: 1, 2: 1, run: 1, last: 3}, 0
	for m := part.unfinishedHead; m != nil; m = m.next {
		want, ok := attempts[m.Sequence]
		if !ok {
			want = 2
		}
		if unfinished++; m.Attempt != want || part.unfinishedIndex.find(part.unfinishedHead, m.Sequence) != m {
			t.Fatalf("attempt %d of message %d is unfinished or cannot be found", m.Attempt, m.Sequence)
		}
	}
	if unfinished != last+1 || part.unfinishedIndex.scanSteps > maxScanSteps+2*last {
		t.Errorf("%d messages are unfinished after %d steps", unfinished, part.unfinishedIndex.scanSteps)
	}
}
