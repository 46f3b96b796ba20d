package coord

import (
	"fmt"
	"maps"
	"slices"

	"github.com/mortarmq/mortarmq/protocol"
)

// Freeze reports that nothing can be committed for now, and why; an empty text ends that. Meanwhile ACK and NACK get
// 0x6002 and metadata changes get 0x2003, both with the text. PULL continues up to what is committed. The clock of
// leases, sessions and retries stops, so that nothing expires because it could not be committed.
func (c *Coordinator) Freeze(text string) { c.mailbox.postFunc(func() { c.freeze(text) }) }

// freeze implements Freeze. It also refuses the requests that wait for a commit, because they hold up their
// connections' later responses. What they asked for may still commit, and is carried out then.
func (c *Coordinator) freeze(text string) {
	c.fence.stallReason = text
	text = c.fence.frozenReason()
	c.status.frozenReason = text
	c.publishStatus()
	if text == "" {
		return
	}
	c.pauser.pausedDeliverer().RefuseWaiting(protocol.CodeReadOnlyDegraded, text)
	c.refuseChanges(c.status.checkWritable())
}

// NoRoom reports that a journal cannot take a record of the coordinator's until there is free space on the disk. ACKs
// and NACKs that wait are refused with 0x4004 and the text, because they hold up their connections' later responses.
// They may still take effect.
func (c *Coordinator) NoRoom(journal int, text string) {
	if !c.noRoomQueued[journal].Swap(true) {
		c.mailbox.postBarrier(event{kind: evJournalFull, journal: journal, text: text})
	}
}

func (c *Coordinator) onJournalFull(journal int, text string) {
	c.noRoomQueued[journal].Store(false)
	c.pauser.ensurePaused().RefuseACKs(journal, protocol.CodeStorageHighWatermark, text)
	// The metadata is in journal 0, but a group's start is in the journal of each partition.
	if journal == 0 || len(c.members.startingGroups) > 0 {
		c.refuseChanges(fmt.Errorf("%s: %w", text, protocol.CodeStorageHighWatermark))
	}
}

// refuseChanges refuses the requests that wait for a change of the metadata.
func (c *Coordinator) refuseChanges(err error) {
	for _, ref := range slices.Sorted(maps.Keys(c.sessions.parked)) {
		c.sessions.refuseParked(ref, err)
	}
	for _, handle := range slices.Sorted(maps.Keys(c.members.byHandle)) {
		c.members.refuseJoiner(handle, err)
	}
}

// LogFailed reports that a journal has failed, so nothing more will commit. Requests that wait for a commit get 0x2003.
func (c *Coordinator) LogFailed(reason string) { c.mailbox.postFunc(func() { c.failLog(reason) }) }

func (c *Coordinator) failLog(reason string) {
	if c.status.logFailure != "" {
		return
	}
	c.status.logFailure = reason
	c.publishStatus()
	c.metaLog.failPending(c.status.checkWritable())
	c.pauser.pausedDeliverer().Failed(protocol.CodeReadOnlyDegraded, journalFailedText)
	c.members.failStarts()
}
