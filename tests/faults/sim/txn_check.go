package sim

import (
	"bytes"
	"encoding/binary"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/deadletter"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// txCopy is a transaction's message on a disk: in its topic, or as a dead letter.
type txCopy struct {
	at     place
	letter bool
	value  []byte
}

// drained reports whether every transaction has ended and every decision was answered.
func (l *txLoad) drained(stats *coord.Stats) bool {
	return l.waiting == 0 && stats.Transactions.Pending == 0
}

// record takes a record of a disk, and reports false if its topic is not one of the transactions'.
func (l *txLoad) record(c *contents, topic string, at place, m *batch.Message) bool {
	found := txCopy{at, topic == protocol.DLQPrefix+txGroup, m.Value}
	if found.letter {
		var e deadletter.Envelope
		var err error
		found.value, err = e.Decode(m.Value)
		if err != nil || e.Reason != deadletter.ReasonUndecided || string(e.Topic) != txTopic {
			l.s.w.fail("node %d has a bad dead letter of a transaction at %d: %+v, %v", c.host.id, at.seq, e, err)
		}
		found.at.partition = e.Partition
	} else if topic != txTopic {
		return false
	}
	found.value = bytes.Clone(found.value)
	c.txCopies = append(c.txCopies, found)
	return true
}

// check compares the final log with what the producers did and were told.
func (l *txLoad) check(c *contents) {
	copies := make([][]txCopy, len(l.all))
	for _, found := range c.txCopies {
		n := uint64(len(l.all))
		if len(found.value) >= 8 {
			n = binary.BigEndian.Uint64(found.value)
		}
		if n >= uint64(len(l.all)) || !bytes.Equal(found.value, l.all[n].value) || found.at.partition != l.all[n].partition {
			l.s.w.fail("the message at %d of topic %d belongs to no transaction", found.at.seq, found.at.topic)
			return
		}
		copies[n] = append(copies[n], found)
	}
	for n, tx := range l.all {
		l.checkOne(tx, copies[n])
	}
}

func (l *txLoad) checkOne(tx *simTx, copies []txCopy) {
	w, stored := l.s.w, outcomeRolledBack
	switch {
	case len(copies) == 0:
	case copies[0].letter:
		stored = outcomeDeadLettered
		w.count(txLettered)
	default:
		stored = outcomeCommitted
	}
	switch {
	case len(copies) > 1 && copies[0].letter && copies[1].letter:
		w.fail("transaction %d has %d dead letters", tx.number, len(copies))
	case len(copies) > 1:
		w.fail("transaction %d appears %d times", tx.number, len(copies))
	case tx.outcome != "" && tx.outcome != stored:
		w.fail("transaction %d has two outcomes: its producer was told %s, and on disk it is %s", tx.number, tx.outcome, stored)
	case stored == outcomeCommitted && !tx.sent[protocol.TxCommit]:
		w.fail("transaction %d appears although nobody committed it", tx.number)
	case stored == outcomeCommitted && tx.sequence != 0 && tx.sequence != copies[0].at.seq:
		w.fail("transaction %d was committed at %d and at %d", tx.number, tx.sequence, copies[0].at.seq)
	case stored == outcomeRolledBack && tx.id != (protocol.TxID{}) && !tx.sent[protocol.TxRollback]:
		w.fail("transaction %d was prepared, and is lost", tx.number)
	}
}
