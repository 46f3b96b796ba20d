package compact

import (
	"encoding/hex"
	"fmt"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/wal"
)

func TestParcel_FrozenRow(t *testing.T) {
	const key = "0001" + "0002" + "0000000000000004"
	const value = "0000000000000003" + "0000000000000005" + "00000006" + "00000007" + "00000008" +
		"0000000000000009" + "000000000000000a" + "000000000000000b" + "000000000000000c"
	want := parcel{
		partitionKey: partitionKey{1, 2, 3}, first: 4, last: 5, messageCount: 6, storedBytes: 7, unpackedBytes: 8, newestTimestampMs: 9,
		tombstonesSinceMs: 10,
		byteOffset:        11, recordSeq: 12,
	}
	if k, v := hex.EncodeToString(want.rowKey()), hex.EncodeToString(want.rowValue()); k != key || v != value {
		t.Errorf("key %s, value %s", k, v)
	}
	if got, ok := decodeParcel(want.rowKey(), want.rowValue()); !ok || *got != want {
		t.Errorf("decoded %+v", got)
	}
	for n := range rowValueLen {
		if _, ok := decodeParcel(want.rowKey(), want.rowValue()[:n]); ok {
			t.Errorf("decoded a value of %d bytes", n)
		}
	}
}

// repack packs what keep selects of some records, and checks and returns the sequences of the result.
func repack(t *testing.T, k *survivorPacker, records []byte, keep func(*message) bool) (sequences []uint64) {
	t.Helper()
	var rec wal.Record
	for it := wal.Records(records); it.Next(&rec); {
		if err := k.addSurvivors(&rec, keep); err != nil {
			t.Fatal(err)
		}
	}
	for _, d := range k.drafts {
		for it := wal.Records(d.records); it.Next(&rec); {
			if _, err := batch.ValidateStored(rec.Value, nil); err != nil {
				t.Fatal(err)
			}
			if rec.ProducerSeq != 7+uint64(rec.Sequence-100) || rec.TimestampMs != 5 {
				t.Fatalf("sequence %d has producer_seq %d and the time %d", rec.Sequence, rec.ProducerSeq, rec.TimestampMs)
			}
		}
		err := new(recordDecoder).forEachMessageInRecords(d.records, func(m *message) {
			if n := m.seq - 100; string(m.Key) != fmt.Sprint(n) || m.TimeMs != int64(1+n) {
				t.Fatalf("sequence %d has %+v", m.seq, m.Message)
			}
			sequences = append(sequences, uint64(m.seq))
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return sequences
}

// Isolated survivors are far larger than the compressed batch that they come from.
func TestPacker_WhatRemainsOfAParcelFitsOneRecord(t *testing.T) {
	var b batch.Builder
	for n := 0; b.Add(&batch.Message{Key: fmt.Append(nil, n), Value: make([]byte, 100), TimeMs: int64(1 + n)}); n++ {
	}
	rec := wal.Record{
		Flags: wal.FlagBatch, Sequence: 100, ProducerID: 1, ProducerSeq: 7, TimestampMs: 5, Value: b.Finish(nil, batch.Zstd),
	}
	record := make([]byte, wal.RecordSize(0, len(rec.Value)))
	wal.PutRecord(record, &rec)

	first := survivorPacker{maxParcelBytes: defaultLimits.targetParcelBytes}
	all := repack(t, &first, record, func(*message) bool { return true })
	if len(all) != b.Count() || !slices.IsSorted(all) || len(first.drafts) < 2 {
		t.Fatalf("%d of %d messages in %d parcels", len(all), b.Count(), len(first.drafts))
	}
	for _, d := range first.drafts {
		var second survivorPacker
		odd := repack(t, &second, d.records, func(m *message) bool { return m.seq%2 == 1 })
		if len(odd) < d.messageCount/2 || len(odd) > (d.messageCount+1)/2 || second.drafts[0].storedBytes > maxUnpackedBytes {
			t.Errorf("%d of %d messages remain, in %d bytes", len(odd), d.messageCount, second.drafts[0].storedBytes)
		}
	}
}
