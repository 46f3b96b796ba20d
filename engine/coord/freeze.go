package coord

import (
	"fmt"
	"maps"
	"slices"

	"github.com/mortarmq/mortarmq/protocol"
)

// Freeze tells that nothing can be committed for the time being, and why; an empty text ends it. Meanwhile ACK and NACK
// get 0x6002, what would change metadata 0x2003, both with the text; PULL goes on up to what is committed. The clock of
// leases, sessions and retries stands still: nobody is punished for what could not be put on record.
func (c *Coordinator) Freeze(text string) {
	c.post(event{kind: evFreeze, text: text})
}

// freeze answers, too, whoever waits for a commit: a connection's later answers wait behind that one. What they asked for may
// still be committed, and is carried out then.
func (c *Coordinator) freeze(text string) {
	c.fence.stalled = text
	text = c.fence.reason()
	c.frozen = text
	if c.shareState(); text == "" {
		return
	}
	c.control().RefuseWaiting(protocol.CodeReadOnlyDegraded, text)
	c.refuseChanges(c.writable())
}

// crowded answers who waits for a journal that has no room left, see NoRoom.
func (c *Coordinator) crowded(journal int, text string) {
	c.paused().RefuseACKs(journal, protocol.CodeStorageHighWatermark, text)
	if journal == 0 || len(c.groups.starting) > 0 { // the metadata is in the first one, the start of a group in that of each partition
		c.refuseChanges(fmt.Errorf("%s: %w", text, protocol.CodeStorageHighWatermark))
	}
}

// refuseChanges answers who waits for a change of the metadata.
func (c *Coordinator) refuseChanges(err error) {
	for _, ref := range slices.Sorted(maps.Keys(c.refs)) {
		c.refuseWaiter(ref, err)
	}
	for _, handle := range slices.Sorted(maps.Keys(c.byHandle)) {
		c.refuseJoiner(handle, err)
	}
}

// refuseWaiter answers a DECLARE or a LEAVE that waits for a commit.
func (c *Coordinator) refuseWaiter(ref uint64, err error) {
	if p, ok := c.refs[ref]; ok && p.sub == nil {
		delete(c.refs, ref)
		c.refuseErr(p.client, p.req, p.op, err)
	}
}

// refuseJoiner answers a SUB that waits for a commit. If it becomes a member all the same, the next leader knows one that never comes, and has
// nothing.
func (c *Coordinator) refuseJoiner(handle uint64, err error) {
	s := c.byHandle[handle]
	if s == nil || s.open {
		return
	}
	s.gone = true
	if h := c.groups.byID[s.Group]; h != nil {
		c.step(h, groupSessionClosed(handle))
	}
	c.dropSub(s)
	c.refuseErr(s.client, s.req, protocol.OpSub, err)
}
