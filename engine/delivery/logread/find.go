package logread

import (
	"bytes"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// findBudgetBytes is the most bytes that the search for one message reads.
const findBudgetBytes = 256 << 20

// StoredMessage is what TRACE and CANCEL need to know of a message.
type StoredMessage struct {
	StoredAtMs uint64 // 0 if the message was not found
	DelayMs    uint32
	ID, Tag    []byte
	// RedrivenForGroup is the group that the message was redriven for, if any.
	RedrivenForGroup []byte
	// UnreadableCause is TraceCompacted or TraceAborted if that is why the message cannot be read.
	UnreadableCause protocol.TraceState
	// Unused is set if the partition has never had a message with the sequence. An import skipped it, or the broker
	// took it for a control record.
	Unused bool
}

func (m *StoredMessage) set(storedAtMs uint64, delayMs uint32, headers batch.Headers) {
	m.StoredAtMs, m.DelayMs = storedAtMs, delayMs
	m.ID, m.Tag = bytes.Clone(headers.Get(batch.IDHeader)), bytes.Clone(headers.Get(batch.TagHeader))
}

// DueMs returns when the message is due, in Unix milliseconds.
func (m *StoredMessage) DueMs() uint64 { return m.StoredAtMs + uint64(m.DelayMs) }

// MessageFinder reads single messages of one loop's partitions.
type MessageFinder struct {
	Searcher *Searcher
	Store    *Store
}

// Find reads message seq into m. seq must not exceed p.Last. It calls done on the loop, possibly before it returns.
func (f MessageFinder) Find(p *Partition, seq wal.Sequence, m *StoredMessage, done func(error)) {
	search := &Search{Partition: p, From: seq, To: seq, BytesLeft: findBudgetBytes}
	search.Visit = func(rec *wal.Record, _ wal.Sequence, found *batch.Message) bool {
		m.set(rec.TimestampMs, rec.DelayMs, found.Headers)
		m.RedrivenForGroup = bytes.Clone(RedriveTargetGroup(rec))
		return true
	}
	search.Done = func(err error) {
		switch {
		case m.StoredAtMs != 0:
		case search.SkippedAborted:
			m.UnreadableCause = protocol.TraceAborted
		case search.SkippedControl:
			m.Unused = true
		case p.WhyMissing(seq) == Compacted:
			m.UnreadableCause = protocol.TraceCompacted
		case seq >= max(p.First, p.TrimmedBefore): // nothing was removed here, so it is a hole in an imported batch
			m.Unused = true
		}
		if err == nil && m.StoredAtMs == 0 && p.NextDelayed(seq) < p.First {
			f.findInParcel(p, seq, m, done)
			return
		}
		done(err)
	}
	f.Searcher.Start(search)
}

// findInParcel looks for a delayed message whose segment retention has removed.
func (f MessageFinder) findInParcel(p *Partition, seq wal.Sequence, m *StoredMessage, done func(error)) {
	f.Store.Read(p, wal.ReadRequest{From: seq, MaxBytes: 1}, func(o Outcome) {
		var s batch.Scanner
		for s.Reset(o.Records); s.Next() && s.Sequence <= uint64(seq); {
			if s.Sequence == uint64(seq) {
				m.set(uint64(s.StoredAtMs), s.DelayMs, s.Headers)
			}
		}
		done(o.Err)
	})
}
