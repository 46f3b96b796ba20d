package wal_test

import (
	"bytes"
	"reflect"
	"testing"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/wal"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

func TestScanner_ReadsWhatTheLogWrites(t *testing.T) {
	var b batch.Builder
	m := batch.Message{Value: []byte("batched")}
	b.Add(&m)
	b.Add(&m)
	buf := make([]byte, 1024)
	n := wal.PutRecord(buf, &wal.Record{Sequence: 4, TimestampMs: 70, Flags: wal.FlagRedriven, Key: []byte("k"), Value: []byte("v")})
	n += wal.PutRecord(buf[n:], &wal.Record{Sequence: 5, TimestampMs: 80, Flags: wal.FlagBatch, ProducerID: 9, ProducerSeq: 20,
		ReplFlags: format.MaxReplFlags, DelayMs: 3 << 30, Value: b.Finish(nil, batch.None)})
	want := []batch.Stored{
		{Message: batch.Message{Key: []byte("k"), Value: []byte("v"), Size: 2}, Sequence: 4, StoredAtMs: 70, Redriven: true},
		{Message: m, Sequence: 5, StoredAtMs: 80, ProducerID: 9, ProducerSeq: 20, DelayMs: 3 << 30, Batched: true},
		{Message: m, Sequence: 6, StoredAtMs: 80, ProducerID: 9, ProducerSeq: 21, DelayMs: 3 << 30, Batched: true},
	}
	var got []batch.Stored
	s := batch.Scanner{Keep: bytes.Clone}
	for s.Reset(buf[:n]); s.Next(); {
		got = append(got, s.Stored)
	}
	clear(buf)
	if s.Err() != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v", got, s.Err())
	}
}
