package journal

import (
	"encoding/binary"
	"fmt"
	"log/slog"
	"testing"

	"github.com/cespare/xxhash/v2"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
	"github.com/mortarmq/mortarmq/wal/internal/waltest"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

const testJournalDir = "data/journal/0"

var quietLog = slog.New(slog.DiscardHandler)

var testStreams = []format.StreamID{
	{Kind: format.Messages, Topic: 1, Partition: 0}, {Kind: format.Messages, Topic: 1, Partition: 1},
	{Kind: format.Ledger}, {Kind: format.Metadata},
}

// smallJournal returns options for a journal of 64 KiB files, so that a few rounds rotate.
func smallJournal(pool *ring.Pool) JournalOptions {
	n := uint64(0)
	return JournalOptions{
		Dir: testJournalDir, FileBytes: 64 << 10, MinFiles: 2, MaxFiles: 4, MaxRoundBytes: 16 << 10,
		ZeroBytesPerSec: 1 << 40, Pool: pool, Logger: quietLog,
		Random: func() uint64 { n++; return n * 0x9E3779B97F4A7C15 },
	}
}

// testRecordInfo is what a test remembers of a record, to compare with what recovery replays.
type testRecordInfo struct {
	round  format.RoundNumber
	stream format.StreamID
	seq    format.Sequence
	value  string
}

// roundRecords returns the records of a round.
func roundRecords(r *Round) []testRecordInfo {
	var list []testRecordInfo
	var rec format.Record
	for i := range r.Entries {
		e := &r.Entries[i]
		b := r.Data(e)
		for k := range e.Count {
			b = b[format.PeekRecord(b, &rec):]
			if rec.Sequence != e.First+format.Sequence(k) {
				panic("sequence of a record disagrees with its entry")
			}
			list = append(list, testRecordInfo{r.Number, e.Stream, rec.Sequence, string(rec.Value)})
		}
		if len(b) != 0 {
			panic("an entry has more bytes than its records")
		}
	}
	return list
}

// openJournal recovers the journal on a disk and returns what it delivered.
func openJournal(t testing.TB, d *simdisk.Disk, opts JournalOptions, from format.RoundNumber) (*Journal, *Recovery, []testRecordInfo) {
	t.Helper()
	j, rec, list, err := tryJournal(d, opts, from)
	if err != nil {
		t.Fatal(err)
	}
	return j, rec, list
}

func tryJournal(d *simdisk.Disk, opts JournalOptions, from format.RoundNumber) (*Journal, *Recovery, []testRecordInfo, error) {
	var list []testRecordInfo
	next := format.RoundNumber(0)
	j, rec, err := Recover(d, opts, Replay{From: from, Round: func(r *Round) error {
		if next != 0 && r.Number != next {
			return fmt.Errorf("round %d was delivered, not %d", r.Number, next)
		}
		next = r.Number + 1
		list = append(list, roundRecords(r)...)
		return nil
	}})
	return j, rec, list, err
}

// writer drives a journal in tests: it numbers records and remembers what was sealed and what was flushed.
type writer struct {
	t       testing.TB
	d       *simdisk.Disk
	j       *Journal
	next    map[format.StreamID]format.Sequence
	sealed  []testRecordInfo
	flushed []testRecordInfo
	failed  []error
}

func newWriter(t testing.TB, d *simdisk.Disk, j *Journal) *writer {
	w := &writer{t: t, d: d, j: j, next: map[format.StreamID]format.Sequence{}}
	j.OnFlushed(func(r *Round, err error) {
		if err != nil {
			w.failed = append(w.failed, err)
		} else {
			w.flushed = append(w.flushed, roundRecords(r)...)
		}
		r.Release()
	})
	return w
}

// append appends a record of n value bytes.
func (w *writer) append(s format.StreamID, n int) error {
	seq := w.next[s] + 1
	rec := format.Record{Sequence: seq, Key: []byte("k"), Value: waltest.Value(w.j.Epoch(), s, seq, n), LeaderEpoch: w.j.Epoch()}
	if err := w.j.Append(s, &rec); err != nil {
		return err
	}
	w.next[s] = seq
	w.sealed = append(w.sealed, testRecordInfo{w.j.NextRound(), s, seq, string(rec.Value)})
	return nil
}

// round writes one round with a record of n bytes on each stream and waits for it.
func (w *writer) round(n int, streams ...format.StreamID) format.RoundNumber {
	w.t.Helper()
	for _, s := range streams {
		if err := w.append(s, n); err != nil {
			w.t.Fatalf("append: %v", err)
		}
	}
	number := w.j.Seal()
	for w.j.InFlight() > 0 {
		if err := w.d.WaitOne(); err != nil {
			w.t.Fatal(err)
		}
	}
	return number
}

func (w *writer) close() {
	w.t.Helper()
	if err := w.j.Close(w.d); err != nil {
		w.t.Fatal(err)
	}
}

// resumMark makes a mark slot's checksum right again.
func resumMark(slot []byte) { binary.BigEndian.PutUint64(slot[56:], xxhash.Sum64(slot[:56])) }

// testBatch is testRecord for a batch of count messages. Storage reads only the count of its value.
func testBatch(id format.StreamID, seq format.Sequence, count, size int) format.Record {
	r := testRecord(id, seq, size)
	r.Flags, r.Key, r.Value = format.FlagBatch, nil, append(binary.BigEndian.AppendUint32([]byte{1, 0}, uint32(count)), r.Value...)
	r.TimestampMs = testTime(r.Last())
	return r
}

func encodeRecord(r format.Record) []byte {
	b := make([]byte, format.RecordSize(len(r.Key), len(r.Value)))
	format.PutRecord(b, &r)
	return b
}

// position returns a position that follows prev.
func position(epoch format.Epoch, index format.LogIndex, prev format.Epoch, commit format.LogIndex) LogPosition {
	return LogPosition{Point: format.LogPoint{Epoch: epoch, Index: index}, Prev: prev, Commit: commit}
}

// testRecord returns the record that tests store at a sequence.
func testRecord(id format.StreamID, seq format.Sequence, size int) format.Record {
	return format.Record{
		Sequence: seq, Key: []byte("k"), Value: waltest.Value(1, id, seq, size), TimestampMs: testTime(seq),
		ProducerID: 7, ProducerSeq: uint64(seq), LeaderEpoch: 1,
	}
}

func testTime(seq format.Sequence) uint64 { return 1_600_000_000_000 + 10*uint64(seq/2) }

var (
	p0 = format.StreamID{Kind: format.Messages, Topic: 1, Partition: 0}
	p1 = format.StreamID{Kind: format.Messages, Topic: 1, Partition: 1}
	le = format.StreamID{Kind: format.Ledger}
	md = format.StreamID{Kind: format.Metadata}
)
