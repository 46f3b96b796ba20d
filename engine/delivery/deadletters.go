package delivery

import (
	"strings"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/delivery/dlq"
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

func isDeadLetterTopic(name string) bool { return strings.HasPrefix(name, protocol.DLQPrefix) }

func newDeadLetterWriter(d *Loop) *dlq.Writer {
	cfg := &d.service.cfg
	return dlq.New(dlq.Config{
		Journal: d.journal, JournalCount: len(cfg.Sleepers), Logger: d.log, Clock: &d.turnTime,
		Topics: cfg.Topics, EnsureTopic: cfg.Host.EnsureTopic, Journals: cfg.Journals, Reads: d.diskReads,
		Loop: deadLetterHost{d}, Expander: &d.batchExpander, Builder: &d.batchBuilder,
	})
}

// deadLetterHost implements dlq.Loop.
type deadLetterHost struct{ loop *Loop }

func (h deadLetterHost) Source(group, partition uint16) *dlq.Source {
	if rd := h.loop.service.groups.reader(group, 0, partition); rd != nil && rd.loop == h.loop {
		return &rd.deadLetters
	}
	return nil
}

func (h deadLetterHost) Target(topic uint16) *dlq.Target {
	if p := h.loop.service.ensurePartition(topic, 0); p != nil {
		return &dlq.Target{Partition: &p.Partition, LastSeq: &p.lastDeadLetterSeq}
	}
	return nil
}

func (h deadLetterHost) IsPausedElseRequest() bool {
	return h.loop.pauseRequester.IsPausedElseRequest()
}
func (h deadLetterHost) LedgerHasFailed() bool { return h.loop.ledger.fatalErr != nil }
func (h deadLetterHost) FlushJournalsLater()   { h.loop.unflushedJournals.othersAreUnflushed = true }

// deadLetterFailedMessages passes the messages that the ledger reports as failed to the dead-letter writer.
func (d *Loop) deadLetterFailedMessages(effects *ledger.Effects) {
	for i := range effects.Exhausted {
		e := &effects.Exhausted[i]
		rd := d.service.groups.readerOf(e.Cursor.Key())
		if rd == nil {
			continue
		}
		if rd.latencySample.seq == e.Sequence {
			rd.latencySample = latencySample{}
		}
		d.deadLetterWriter.OnExhausted(&rd.deadLetters, e)
	}
	for i := range effects.Parked {
		p := &effects.Parked[i]
		if rd := d.service.groups.readerOf(p.Cursor.Key()); rd != nil {
			d.deadLetterWriter.OnExhaustedCommitted(&rd.deadLetters, p)
		}
	}
}

// respondToNack responds to a committed NACK. If the NACK has caused its message to be dead-lettered, the response
// waits until the dead letter is written.
func (d *Loop) respondToNack(a *pendingResponse) {
	source := &a.nackedReader.deadLetters
	if code, text, pending := d.deadLetterWriter.NackOutcome(source, a.nackedSeq); !pending {
		d.respondNow(a, code, text)
		return
	}
	waiting := *a
	source.Await(a.nackedSeq, func(code protocol.ErrorCode, text string) { d.respondNow(&waiting, code, text) })
}

// onDeadLetterCommitted passes a committed record of the dead-letter topic p to the loop of the original message.
func (d *Loop) onDeadLetterCommitted(p *partition, rec *wal.Record) {
	key, ok := d.deadLetterWriter.DecodeKey(&p.Partition, rec)
	if !ok {
		return
	}
	if source := d.service.loopOf(key.Topic, key.Partition); source != d {
		source.inbox.Push(event{kind: evDeadLetterStored, deadLetterKey: key})
		return
	}
	d.deadLetterWriter.OnCommitted(key)
}

// OnDeadLetterRefused tells the service that a proposed dead letter was not stored.
func (s *Service) OnDeadLetterRefused(proposal uint64, reason string) {
	s.loops[proposal%uint64(len(s.loops))].deadLetterWriter.OnRefused(proposal, reason)
}

// DetachDeadLetterTopic makes the groups forget the dead-letter topic t so that t can be deleted. The groups recreate
// the topic when they need it.
//
// While a message is being moved to t, DetachDeadLetterTopic changes nothing and reports false. The ledger has recorded
// a sequence of t from which recovery would search for that message's dead letter, and this sequence would be wrong in
// a recreated topic.
func (s *Service) DetachDeadLetterTopic(t *metadata.Topic) bool {
	for _, d := range s.loops {
		if d.deadLetterWriter.HasProposedTo(t.ID) {
			return false
		}
	}
	for _, g := range s.groups {
		if g.deadLetters.Topic() == t.Name && g.hasActiveDeadLetters() {
			return false
		}
	}
	for _, g := range s.groups {
		if g.deadLetters.Topic() == t.Name {
			g.deadLetters.DetachTopic()
		}
	}
	return true
}

// hasActiveDeadLetters reports whether the group has begun, and not finished, moving a message to its dead-letter
// topic, or is searching that topic.
func (g *groupDelivery) hasActiveDeadLetters() bool {
	for rd := range g.readers() {
		if rd.deadLetters.IsActive() {
			return true
		}
	}
	return g.deadLetters.IsSearching()
}
