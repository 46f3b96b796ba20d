package sim

import (
	"context"
	"encoding/binary"
	"maps"
	"runtime"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// The invariants of Kafka transactions:
//
//   - No read or delivery, on any node, has a message of an open or aborted transaction, or leaves out a committed one.
//   - A transaction's messages and offsets all appear, or none do.
//   - A confirmed outcome never changes.
//   - After the faults, every partition's stable end reaches its end, although the producers are gone.

// saw checks a message that a consumer got from a node.
func (l *kafkaLoad) saw(at place, value []byte) *kafkaMessage {
	if len(value) < 8 || binary.BigEndian.Uint64(value) >= uint64(len(l.messages)) {
		l.w.fail("%+v has a message that nobody has published", at)
		return &kafkaMessage{}
	}
	m := l.messages[binary.BigEndian.Uint64(value)]
	if m.at.seq == 0 {
		m.at.seq = at.seq
	}
	switch {
	case !m.tx.commitSent:
		l.w.fail("a consumer got %+v of Kafka transaction %d, which is open or aborted", at, m.tx.number)
	case m.at != at:
		l.w.fail("a message of Kafka transaction %d is at %+v and at %+v", m.tx.number, m.at, at)
	}
	m.tx.read = true
	return m
}

// delivered checks a delivery to the group.
func (l *kafkaLoad) delivered(m *protocol.Msg) {
	l.saw(place{m.TopicID, m.Partition, m.Sequence}, m.Value).delivered = true
}

// read sends one FETCH to a node in any role and checks its messages. done gets the result, or nil after a failure. It
// is not called if the node dies.
func (l *kafkaLoad) read(h *host, from place, waitMs uint16, done func(*protocol.FetchResult)) {
	c := l.w.dial(h)
	if c == nil {
		return
	}
	f := protocol.Fetch{
		TopicID: uint32(from.topic), Incarnation: protocol.UnknownIncarnation, Partition: from.partition,
		Position: from.seq, MaxBytes: 1 + l.w.rng.Uint32N(8000), WaitMs: waitMs, Accept: protocol.NodeIsolated,
		Gaps: l.w.chance(0.7),
	}
	c.fetchMessages(&f, nil, func(result *protocol.FetchResult, messages []batch.Stored, err error) {
		c.close()
		if err != nil {
			done(nil)
			return
		}
		at, returned := from, map[uint64]bool{}
		for _, m := range messages {
			at.seq, returned[m.Sequence] = m.Sequence, true
			l.saw(at, m.Value)
		}
		for at.seq = from.seq; at.seq < result.Next && at.topic == l.kept; at.seq++ {
			if returned[at.seq] {
				continue
			}
			l.passed[at] = true
			if h != l.s.serving() {
				l.w.count(kafkaGapRead)
			}
		}
		done(result)
	})
}

// follow reads a partition from one node, as closely behind its stable end as the node allows, while there are faults.
func (l *kafkaLoad) follow(h *host, from place) {
	over := l.s.quiet
	again := func() {
		if !over {
			over = true
			l.follow(h, from)
		}
	}
	if over {
		return
	}
	l.w.after(500*time.Millisecond, again)
	l.read(h, from, 400, func(result *protocol.FetchResult) {
		if result != nil {
			from.seq = result.Next
			again()
		}
	})
}

// conclude checks the outcomes on the settled cluster. It leaves the comparison of the disks only the kept topic.
func (l *kafkaLoad) conclude(bound time.Duration) {
	if l == nil || l.group == nil || l.w.failed != "" {
		return
	}
	leader, stats := l.awaitStable(bound)
	l.group.stop()
	if stats == nil {
		return
	}
	maps.DeleteFunc(l.s.topics, func(id uint16, name string) bool {
		return id == l.purged || name == protocol.DLQPrefix+kafkaGroup
	})
	offsets := l.offsets(leader)
	for i := range stats.Topics {
		if t := &stats.Topics[i]; t.ID == l.kept || t.ID == l.purged {
			for partition, p := range t.Parts {
				for _, h := range l.w.hosts {
					l.readToEnd(h, place{t.ID, uint16(partition), 1}, p.LastSeq, bound)
				}
			}
		}
	}
	for _, tx := range l.txs {
		l.checkOutcome(tx, offsets[tx.offsetKey()])
	}
}

// awaitStable waits until no transaction is open and the group has finished. stats is nil if that fails.
func (l *kafkaLoad) awaitStable(bound time.Duration) (leader *host, stats *coord.Stats) {
	for end := l.w.now + bound; l.w.now < end && l.w.failed == ""; l.w.run(l.w.now+drainEvery, nil) {
		if leader = l.s.serving(); leader == nil || leader.node.Engine().KafkaTxStats().OldestOpen > 0 {
			continue
		}
		l.s.drain(bound)
		if leader = l.s.serving(); leader != nil && l.w.failed == "" {
			if stats = leader.stats(); stats != nil {
				return leader, stats
			}
		}
	}
	l.w.fail("a Kafka transaction is still open %v after the faults", bound)
	return nil, nil
}

// offsets returns the keys in a leader's table of offsets. Time stands still meanwhile.
func (l *kafkaLoad) offsets(h *host) map[string]bool {
	e, answer := h.node.Engine(), make(chan []coord.Row, 1)
	go func() {
		rows, _ := e.KafkaRows(context.Background()) // it fails only if the engine has stopped
		answer <- rows
	}()
	for len(answer) == 0 {
		h.step()
		runtime.Gosched()
	}
	keys := map[string]bool{}
	for _, row := range <-answer {
		keys[row.Key] = true
	}
	return keys
}

// readToEnd reads a partition from one node up to its last sequence. The victim may be unable to.
func (l *kafkaLoad) readToEnd(h *host, at place, last uint64, bound time.Duration) {
	for end := l.w.now + bound; at.seq <= last && l.w.failed == "" && !h.victim; {
		if l.w.now >= end {
			l.w.fail("the stable end of %+v on node %d does not reach the partition's end, %d", at, h.id, last)
		}
		moved := false
		l.read(h, at, 0, func(result *protocol.FetchResult) {
			if moved = result != nil && result.Next > at.seq; moved {
				at.seq = result.Next
			}
		})
		l.w.run(l.w.now+drainEvery, func() bool { return moved })
	}
}

// checkOutcome compares what is visible of a transaction with what its producer was told.
func (l *kafkaLoad) checkOutcome(tx *kafkaTx, offset bool) {
	var kept, visible int
	for _, m := range tx.messages {
		if m.at.topic != l.kept {
			continue
		}
		if kept++; m.at.seq == 0 {
			continue
		}
		switch visible++; {
		case l.passed[m.at]:
			l.w.fail("%+v of Kafka transaction %d was returned by one read and left out by another", m.at, tx.number)
		case !m.delivered:
			l.w.fail("group %s never got %+v of Kafka transaction %d", kafkaGroup, m.at, tx.number)
		}
	}
	some, all := tx.read || offset, visible == kept && (offset || !tx.staged)
	switch {
	case some && !tx.commitSent:
		l.w.fail("the offset of Kafka transaction %d appears although nobody committed it", tx.number)
	case some && !all:
		l.w.fail("Kafka transaction %d appears in part: %d of %d messages; offset staged %t, committed %t",
			tx.number, visible, kept, tx.staged, offset)
	case tx.told == outcomeCommitted && !all:
		l.w.fail("Kafka transaction %d has two outcomes: its commit was confirmed, and it does not appear", tx.number)
	}
}
