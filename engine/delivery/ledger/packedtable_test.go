package ledger

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
)

func TestPackedTable_MatchesAMapAndLeavesSnapshotsAlone(t *testing.T) {
	for id, valueBytes := range map[TableID]int{DedupTable: DedupValueBytes, CancelTable: CancelValueBytes} {
		rng, book, want := rand.New(rand.NewPCG(1, 2)), NewBook(nil, nil), map[PackedKey][]byte{}
		for round := range 60 {
			before := book.AppendSnapshot(nil, 0, 0)
			head, shared := book.SplitSnapshot(nil, 0, 0)
			var c Changes
			for range 1000 {
				key := NewPackedKey(uint16(rng.IntN(2)), 7, 0, [16]byte{byte(rng.IntN(200))})
				if round%20 >= 12 || rng.IntN(3) == 0 { // the table is emptied now and then
					c.Delete(id, key[:])
					delete(want, key)
					continue
				}
				want[key] = bytes.Repeat([]byte{byte(rng.Uint32())}, valueBytes)
				c.Put(id, key[:], want[key])
			}
			loaded, fx := NewBook(nil, nil), new(Effects)
			err := errors.Join(book.Apply(c.Bytes(), 0, fx), loaded.Load(before), loaded.Apply(c.Bytes(), 0, fx))
			if err != nil {
				t.Fatal(err)
			}
			if !bytes.Equal(append(head, slices.Concat(shared...)...), before) {
				t.Fatal("later changes have reached a snapshot")
			}
			if !bytes.Equal(book.AppendSnapshot(nil, 0, 0), loaded.AppendSnapshot(nil, 0, 0)) {
				t.Fatal("a book that was loaded from a snapshot differs")
			}
			wantPackedRows(t, book.Packed(id), want)
		}
	}
}

func wantPackedRows(t *testing.T, table *PackedTable, want map[PackedKey][]byte) {
	t.Helper()
	ofTopic1 := 0
	for key, value := range want {
		if !bytes.Equal(table.Get(key), value) {
			t.Fatalf("row %x is %x, want %x", key, table.Get(key), value)
		}
		topic, _ := key.Topic()
		ofTopic1 += int(topic)
	}
	if got := table.TopicLen(NewPackedKey(1, 7, 0, [16]byte{})); table.Len() != len(want) || got != ofTopic1 {
		t.Fatalf("%d rows, %d of topic 1; want %d and %d", table.Len(), got, len(want), ofTopic1)
	}
}

func TestPackedTable_RefusesOtherSizesAndTruncatedSnapshots(t *testing.T) {
	var key PackedKey
	var shortKey, shortValue, trim, valid Changes
	shortKey.Delete(DedupTable, key[1:])
	shortValue.Put(CancelTable, key[:], make([]byte, DedupValueBytes))
	trim.Trim(DedupTable, 0)
	book := NewBook(nil, nil)
	for i, c := range []*Changes{&shortKey, &shortValue, &trim} {
		if err := book.Apply(c.Bytes(), 0, new(Effects)); !errors.Is(err, ErrRecord) {
			t.Errorf("change %d: %v", i, err)
		}
	}
	valid.Put(DedupTable, key[:], make([]byte, DedupValueBytes))
	if err := book.Apply(valid.Bytes(), 0, new(Effects)); err != nil {
		t.Fatal(err)
	}
	snapshot := book.AppendSnapshot(nil, 0, 0)
	for n := range snapshot {
		if err := NewBook(nil, nil).Load(snapshot[:n]); !errors.Is(err, ErrRecord) {
			t.Errorf("the first %d bytes: %v", n, err)
		}
	}
	snapshot[len(snapshot)-book.PackedBytes()-1]++
	if err := NewBook(nil, nil).Load(snapshot); !errors.Is(err, ErrRecord) {
		t.Errorf("a row count that is too high: %v", err)
	}
}
