package delivery

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// A dead-letter topic has the dead letters of every topic with a consumer group of its name. A letter is hidden from a
// user who may not consume its source topic. The members of a group can be different users, so a group must not finish
// a letter only because it is hidden from one of them.

const (
	// hiddenLetterRecheck is how long a hidden letter waits unless another member takes over. It is then offered again,
	// because the user's grants may have changed.
	hiddenLetterRecheck = time.Minute
	// sharedHiddenLetterRecheck replaces hiddenLetterRecheck in a work queue whose other members may get the letter.
	sharedHiddenLetterRecheck = time.Second
)

const hiddenLetterInOrderText = `the next dead letter needs a "consume" grant for its source topic in the broker's ` +
	"auth_file, and an ordered group cannot pass over it: add the grant, or use a group that is not ordered"

// letterGrantsOf returns the grants by which a client's reads of a topic are filtered. It returns nil if the topic holds
// no dead letters, or if the client may read everything.
func letterGrantsOf(client port.Client, topics *port.RegistryHolder, topic uint16) logread.Grants {
	restricted, ok := client.(port.RestrictedClient)
	if !ok || !restricted.HasGrants() {
		return nil
	}
	if t, known := topics.Topic(topic); known && !isDeadLetterTopic(t.Name) {
		return nil
	}
	return restricted
}

// isHiddenLetter reports whether rec is a dead letter that the consumer's user may not read.
func (con *consumer) isHiddenLetter(rec *wal.Record) bool {
	return con.letterGrants != nil && logread.Audience{LetterGrants: con.letterGrants}.Excludes(rec)
}

// passHiddenLetter moves the turn past its message, a hidden letter. It reports false if that is not possible.
func (t *partitionTurn) passHiddenLetter() bool {
	d, rd, g := t.loop, t.rd, t.rd.group
	switch {
	case g.isBroadcast, g.temporary: // the cursor serves only this member
		d.skipMessages(rd, t.seq, 1)
	case g.cursorOptions.Ordered:
		t.con.sub.Client.Shut(protocol.CodeAccessDenied, protocol.OpSub, hiddenLetterInOrderText)
		return false
	default:
		wait := hiddenLetterRecheck
		if t.con.suspectScheduler.memberCount > 1 {
			wait = sharedHiddenLetterRecheck
		}
		d.ledger.stateMachine.Withhold(rd.cur, t.seq, ledger.DeliveryID(d.deliveryIDIssuer.take(1)), wait, d.leaseNow)
	}
	return true
}

// offerHiddenLetters makes the letters that were hidden from other members available to a new one. The loops must be
// paused.
func (rd *groupReader) offerHiddenLetters() {
	if rd.group.readsDeadLetters {
		rd.loop.ledger.stateMachine.ReleaseWithheld(rd.cur, rd.loop.leaseNow)
		rd.loop.wakeReader(rd)
	}
}
