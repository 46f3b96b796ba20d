package shard

// TestHooks lets tests of a whole engine observe and change a shard's internal state.
type TestHooks struct{ shard *Shard }

// Hooks returns the test hooks of s.
func Hooks(s *Shard) TestHooks { return TestHooks{s} }

// RequestSweep requests a sweep.
func (h TestHooks) RequestSweep() { h.shard.storeLoop.inbox.Push(storeMessage{kind: storeSweep}) }

// ReportJournalFull notifies the store that publishes wait for space in the journal.
func (h TestHooks) ReportJournalFull() { h.shard.storeLoop.requestUrgentSweep() }

// WritebackIsUrgent reports whether the store is writing back at full speed because the journal was full. Call it only
// in a simulation.
func (h TestHooks) WritebackIsUrgent() bool { return h.shard.storeLoop.segmentStore.Hurries() }

// UnflushedRoundCount returns how many rounds are being written. Call it only in a simulation.
func (h TestHooks) UnflushedRoundCount() int { return h.shard.journal.InFlight() }

// InlineEverPaused reports whether slow writes have ever paused inline execution.
func (h TestHooks) InlineEverPaused() bool {
	h.shard.turnMu.Lock()
	defer h.shard.turnMu.Unlock()
	return h.shard.flushPolicy.pausedUntil > 0
}

// ClearSlowDisk clears the slow-disk state, which an overloaded machine could prolong without limit.
func (h TestHooks) ClearSlowDisk() { h.shard.cfg.slowDiskDetector.isSlow.Store(false) }

// SimulateContention records as many overlapping writes as it takes to suspend inline writes for a while.
func (h TestHooks) SimulateContention() {
	for shard := range contentionWindowWriteCount {
		h.shard.cfg.contention.recordWrite(shard, 0, slowInlineWriteThreshold, false)
	}
}

// HeldTrimCount returns how many partitions have trims that wait for a backup.
func (h TestHooks) HeldTrimCount() int {
	n, l := make(chan int), h.shard.storeLoop
	l.post(func() { n <- len(l.trimHoldState.trimsByStream) })
	return <-n
}

// WaitingFileChanges returns how many of the store's requests wait for a journal.
func (h TestHooks) WaitingFileChanges() int {
	n, l := make(chan int), h.shard.storeLoop
	l.postQuery(func() { n <- l.fileChanges.changes.Len() })
	return <-n
}

// CommitWaiterCount returns how many calls of AwaitCommits wait for the shard.
func (h TestHooks) CommitWaiterCount() int {
	n := make(chan int)
	h.shard.post(func() { n <- h.shard.commitWaiters.queue.Len() })
	return <-n
}
