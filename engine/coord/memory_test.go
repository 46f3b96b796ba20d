package coord

import (
	"bytes"
	"slices"

	"github.com/mortarmq/mortarmq/wal"
)

// memoryLog holds the messages of a bench's partitions.
type memoryLog struct {
	pending   []wal.TestRun // one record each
	committed map[wal.StreamID][]wal.Record
}

// add copies a record into the next round, and returns its sequence.
func (l *memoryLog) add(topic, partition uint16, rec wal.Record) wal.Sequence {
	stream := wal.StreamID{Kind: wal.Messages, Topic: topic, Partition: partition}
	rec.Sequence, rec.Key, rec.Value = l.end(stream), bytes.Clone(rec.Key), bytes.Clone(rec.Value)
	for _, run := range l.pending {
		if run.Stream == stream {
			rec.Sequence = run.Records[0].Last() + 1
		}
	}
	l.pending = append(l.pending, wal.TestRun{Stream: stream, Records: []wal.Record{rec}})
	return rec.Sequence
}

// end returns the sequence after a partition's last committed one.
func (l *memoryLog) end(stream wal.StreamID) wal.Sequence {
	if records := l.committed[stream]; len(records) > 0 {
		return records[len(records)-1].Last() + 1
	}
	return 1
}

// commit stores the pending records, and returns them for the round.
func (l *memoryLog) commit(epoch wal.Epoch, nowMs uint64) []wal.TestRun {
	if l.committed == nil {
		l.committed = map[wal.StreamID][]wal.Record{}
	}
	runs := l.pending
	l.pending = nil
	for _, run := range runs {
		rec := &run.Records[0]
		rec.LeaderEpoch, rec.TimestampMs = epoch, max(rec.TimestampMs, nowMs)
		l.committed[run.Stream] = append(l.committed[run.Stream], *rec)
	}
	return runs
}

// memoryStore is a Store that completes every request from the bench's memoryLog. It has no key index, and it keeps
// what is trimmed or expired, as a real store does for a while.
type memoryStore struct {
	stubStore
	b *bench
}

func (*memoryStore) Expire(_ int, e *wal.Expiry) { e.Done(e) }

func (s *memoryStore) Read(_ int, req *wal.ReadRequest) {
	log := &s.b.log.messages
	records := log.committed[req.Stream]
	first := slices.IndexFunc(records, func(r wal.Record) bool {
		if req.ByTime {
			return r.TimestampMs >= req.TimeMs
		}
		return r.Last() >= req.From
	})
	if req.Keys != nil {
		req.Keys.Next, req.Keys.ScanTo = req.From, max(req.From, log.end(req.Stream))
	} else if first >= 0 {
		req.Chunk = wal.NewTestChunk(s.b.pool, req.Stream, records[first:first+1])
	}
	req.Done(req) // it only queues the result
}
