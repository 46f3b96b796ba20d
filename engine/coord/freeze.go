package coord

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/waits"
	"github.com/mortarmq/mortarmq/protocol"
)

// Freeze tells the coordinator that nothing can be committed for now. text is the reason, and an empty text ends the
// freeze.
//
// While the coordinator is frozen, ACK and NACK fail with protocol.CodeReadOnlyDegraded and metadata changes with
// protocol.CodeMetadataReadOnly, both with the text. PULL still returns committed messages. The clock of leases,
// sessions and retries stops, so that nothing expires merely because it could not be committed.
func (c *Coordinator) Freeze(text string) { c.mailbox.postFunc(func() { c.freeze(text) }) }

// freeze implements Freeze. It also refuses the requests that are waiting for a commit, because responses are sent in
// order and those requests would block later ones on their connections. A refused change may still commit later, and
// then takes effect.
func (c *Coordinator) freeze(text string) {
	c.explicitFreezeReason = text
	text = cmp.Or(text, c.features.barrier.frozenReason(), c.fence.frozenReason())
	c.nodeStatus.frozenReason = text
	c.copyStatusToLoops()
	if text == "" {
		return
	}
	c.pauser.pauseAndGetControl().RefuseCommitWaiters(protocol.CodeReadOnlyDegraded, text)
	c.refuseWaitingRequests(c.nodeStatus.checkWritable())
}

// refreeze brings the freeze up to date after the write fence or the levelBarrier has changed.
func (c *Coordinator) refreeze() { c.freeze(c.explicitFreezeReason) }

var (
	belowOldestLevelRefusal = port.NewRefusal(protocol.CodeReadOnlyDegraded, belowOldestLevelText)
	fencedRefusal           = port.NewRefusal(protocol.CodeReadOnlyDegraded, waits.FencedText)
)

// PublishRefusal returns why the metadata forbids all publishes, or nil. Any goroutine may call it.
func (c *Coordinator) PublishRefusal() *port.Refusal {
	switch {
	case c.BelowOldestLevel():
		return belowOldestLevelRefusal
	case c.Fenced():
		return fencedRefusal
	}
	return nil
}

// NoRoom tells the coordinator that a journal cannot accept records until disk space is freed. Waiting ACKs and NACKs
// are refused, because they would block the later responses on their connections. The refusal has the code
// protocol.CodeStorageHighWatermark and the given text. A refused request may still take effect.
func (c *Coordinator) NoRoom(journal int, text string) {
	if !c.journalFullQueued[journal].Swap(true) {
		c.mailbox.postBarrier(event{kind: evJournalFull, journal: journal, reason: text})
	}
}

func (c *Coordinator) onJournalFull(journal int, text string) {
	c.journalFullQueued[journal].Store(false)
	if journal == 0 {
		c.features.barrier.stopWaiting()
	}
	c.pauser.ensurePaused().RefuseJournalCommitWaiters(journal, protocol.CodeStorageHighWatermark, text)
	// Refuse the waiting metadata changes if the full journal can block them. They are all written to journal 0. A new
	// group also writes its start positions to the journal of each partition.
	if journal == 0 || len(c.membership.groupsAwaitingStart) > 0 {
		c.refuseWaitingRequests(fmt.Errorf("%s: %w", text, protocol.CodeStorageHighWatermark))
	}
}

// refuseWaitingRequests refuses the requests that wait for a change of the metadata.
func (c *Coordinator) refuseWaitingRequests(err error) {
	for _, ref := range slices.Sorted(maps.Keys(c.sessions.parkedRequests)) {
		c.sessions.refuseParked(ref, err)
	}
	for _, handle := range slices.Sorted(maps.Keys(c.membership.subsByUniqueID)) {
		c.membership.refuseWaitingSub(handle, err)
	}
}

// LogFailed tells the coordinator that a journal has failed, so nothing more will commit. Requests that wait for a
// metadata change fail with protocol.CodeMetadataReadOnly.
func (c *Coordinator) LogFailed(reason string) {
	c.mailbox.postFunc(func() { c.markLogFailed(reason) })
}

func (c *Coordinator) markLogFailed(reason string) {
	if c.nodeStatus.logFailure != "" {
		return
	}
	c.nodeStatus.logFailure = reason
	c.copyStatusToLoops()
	c.metaLog.failPending(c.nodeStatus.checkWritable())
	c.pauser.pauseAndGetControl().OnJournalsFailed(protocol.CodeReadOnlyDegraded, journalFailedText)
	c.membership.failStartPositionWaiters()
}
