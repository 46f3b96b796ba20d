package delivery

import (
	"bytes"

	"github.com/mortarmq/mortarmq/engine/internal/logread"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// storedMessage is what TRACE and CANCEL need to know of a message.
type storedMessage struct {
	storedAtMs uint64 // 0 if the message was not found
	delayMs    uint32
	id, tag    []byte
	// redrivenForGroup is the group that the message was redriven for, if any.
	redrivenForGroup []byte
	// unreadableCause is TraceCompacted or TraceAborted if that is why the message cannot be read.
	unreadableCause protocol.TraceState
}

func (m *storedMessage) set(storedAtMs uint64, delayMs uint32, headers batch.Headers) {
	m.storedAtMs, m.delayMs = storedAtMs, delayMs
	m.id, m.tag = bytes.Clone(headers.Get(batch.IDHeader)), bytes.Clone(headers.Get(batch.TagHeader))
}

func (m *storedMessage) dueMs() uint64 { return m.storedAtMs + uint64(m.delayMs) }

// isFarFromDue reports whether the message is due so far in the future that no earlier leader can have delivered it,
// even with a clock that was slightly ahead.
func (m *storedMessage) isFarFromDue(wallMs uint64) bool {
	return m.storedAtMs <= wallMs && m.dueMs() > wallMs+clockSetBackToleranceMs
}

// messageFinder reads single messages of one loop's partitions.
type messageFinder struct {
	searcher  *countingSearcher
	diskReads *logread.Store
}

func (d *Loop) messageFinder() messageFinder { return messageFinder{&d.searcher, d.diskReads} }

// find reads message seq into m. seq must not exceed p.Last. It calls done on the loop, possibly before it returns.
func (f messageFinder) find(p *partition, seq wal.Sequence, m *storedMessage, done func(error)) {
	search := &logread.Search{Partition: &p.Partition, From: seq, To: seq, BytesLeft: traceBudgetBytes}
	search.Visit = func(rec *wal.Record, _ wal.Sequence, found *batch.Message) bool {
		m.set(rec.TimestampMs, rec.DelayMs, found.Headers)
		m.redrivenForGroup = bytes.Clone(logread.RedriveTargetGroup(rec))
		return true
	}
	search.Done = func(err error) {
		if search.SkippedTxnRecords {
			m.unreadableCause = protocol.TraceAborted
		} else if m.storedAtMs == 0 && p.WhyMissing(seq) == logread.Compacted {
			m.unreadableCause = protocol.TraceCompacted
		}
		if err == nil && m.storedAtMs == 0 && p.NextDelayed(seq) < p.First {
			f.findInParcel(p, seq, m, done)
			return
		}
		done(err)
	}
	f.searcher.Start(search)
}

// findInParcel looks for a delayed message whose segment retention has removed.
func (f messageFinder) findInParcel(p *partition, seq wal.Sequence, m *storedMessage, done func(error)) {
	f.diskReads.Read(&p.Partition, wal.ReadRequest{From: seq, MaxBytes: 1}, func(o logread.Outcome) {
		var s batch.Scanner
		for s.Reset(o.Records); s.Next() && s.Sequence <= uint64(seq); {
			if s.Sequence == uint64(seq) {
				m.set(uint64(s.StoredAtMs), s.DelayMs, s.Headers)
			}
		}
		done(o.Err)
	})
}
