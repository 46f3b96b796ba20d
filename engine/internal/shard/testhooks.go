package shard

// TestHooks lets tests of a whole engine observe and change a shard's internal state.
type TestHooks struct{ s *Shard }

// Hooks returns the test hooks of s.
func Hooks(s *Shard) TestHooks { return TestHooks{s} }

// Sweep requests a sweep.
func (h TestHooks) Sweep() { h.s.store.inbox.Push(storeMessage{kind: storeSweep}) }

// JournalFull notifies the store that publishes wait for space in the journal.
func (h TestHooks) JournalFull() { h.s.store.requestUrgentSweep() }

// Hurries reports whether the store of a stepped shard is acting on JournalFull.
func (h TestHooks) Hurries() bool { return h.s.store.store.Hurries() }

// InFlight returns how many rounds of a stepped shard are at the disk.
func (h TestHooks) InFlight() int { return h.s.journal.InFlight() }

// InlinePaused reports whether slow writes have ever paused inline execution.
func (h TestHooks) InlinePaused() bool {
	h.s.turnMu.Lock()
	defer h.s.turnMu.Unlock()
	return h.s.inline.pausedUntil > 0
}

// ForgiveStalls clears the slow-disk state, which an overloaded machine could prolong without limit.
func (h TestHooks) ForgiveStalls() { h.s.cfg.slowDisk.active.Store(false) }

// Contend records as many overlapping writes as it takes to suspend inline writes for a while.
func (h TestHooks) Contend() {
	for shard := range contentionWindowWrites {
		h.s.cfg.contention.recordWrite(shard, 0, slowInlineWriteThreshold, false)
	}
}

// HeldTrims returns how many partitions have trims that wait for a backup.
func (h TestHooks) HeldTrims() int {
	n, l := make(chan int), h.s.store
	l.post(func() { n <- len(l.trims.trimsByStream) })
	return <-n
}
