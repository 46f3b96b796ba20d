package shard

// TestHooks lets tests of a whole engine observe and provoke what a shard otherwise keeps to itself.
type TestHooks struct{ s *Shard }

// Hooks returns the test hooks of s.
func Hooks(s *Shard) TestHooks { return TestHooks{s} }

// Sweep requests a sweep.
func (h TestHooks) Sweep() { h.s.store.inbox.Push(storeMessage{kind: storeSweep}) }

// JournalFull tells the store that publishers wait for room in the journal.
func (h TestHooks) JournalFull() { h.s.store.journalFull() }

// Hurries reports whether the store of a stepped shard is acting on JournalFull.
func (h TestHooks) Hurries() bool { return h.s.store.store.Hurries() }

// InFlight returns how many rounds of a stepped shard are at the disk.
func (h TestHooks) InFlight() int { return h.s.journal.InFlight() }

// InlinePaused reports whether slow writes have ever paused inline execution.
func (h TestHooks) InlinePaused() bool {
	h.s.driving.Lock()
	defer h.s.driving.Unlock()
	return h.s.inline.pausedUntil > 0
}

// ForgiveStalls ends the state of a slow disk, which an overloaded machine could prolong without limit.
func (h TestHooks) ForgiveStalls() { h.s.cfg.slow.on.Store(false) }

// Contend records as many overlapping writes as it takes to end inline writes for a while.
func (h TestHooks) Contend() {
	for shard := range collisionWindow {
		h.s.cfg.contention.add(shard, 0, slowWrite, false)
	}
}

// HeldTrims returns how many partitions have trims that wait for a backup.
func (h TestHooks) HeldTrims() int {
	n, l := make(chan int), h.s.store
	l.do(func() { n <- len(l.trims.waiting) })
	return <-n
}
