package ledger

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

func everyRowChange() *Changes {
	var c Changes
	c.Put(1, []byte("a"), []byte("1"))
	c.Put(1, []byte("b"), nil)
	c.Put(1, []byte("c"), []byte("3"))
	c.Put(lastTableID, []byte("a"), []byte("other"))
	c.Delete(1, []byte("missing"))
	c.Trim(1, 2)
	return &c
}

// encodeRowChange writes a decoded item again.
func encodeRowChange(it *Item) []byte {
	var c Changes
	switch r := &it.Row; it.Kind {
	case KindPut:
		c.Put(r.Table, r.Key, r.Value)
	case KindDelete:
		c.Delete(r.Table, r.Key)
	default:
		c.Trim(r.Table, r.Keep)
	}
	return c.Bytes()[1:]
}

func bookWith(t testing.TB, c *Changes) *Book {
	b := NewBook(nil, nil)
	if err := b.Apply(c.Bytes(), 0, new(Effects)); err != nil {
		t.Fatal(err)
	}
	return b
}

func TestTable_MatchesAListAcrossSnapshots(t *testing.T) {
	rnd, b := rand.New(rand.NewPCG(1, 2)), NewBook(nil, nil)
	var want [][2]string
	for step := range 2000 {
		var c Changes
		key := fmt.Sprint(rnd.IntN(40))
		at := slices.IndexFunc(want, func(r [2]string) bool { return r[0] == key })
		switch n := rnd.IntN(20); {
		case n == 0:
			keep := rnd.IntN(30)
			c.Trim(2, keep)
			want = want[max(len(want)-keep, 0):]
		case n < 7:
			c.Delete(2, []byte(key))
			want = slices.DeleteFunc(want, func(r [2]string) bool { return r[0] == key })
		case at >= 0:
			want[at][1] = fmt.Sprint(step)
			c.Put(2, []byte(key), []byte(want[at][1]))
		default:
			want = append(want, [2]string{key, ""})
			c.Put(2, []byte(key), nil)
		}
		if err := b.Apply(c.Bytes(), 0, new(Effects)); err != nil {
			t.Fatal(err)
		}
		if step%50 == 0 {
			snapshot := b.AppendSnapshot(nil, 0, 0)
			b = NewBook(nil, nil)
			if err := b.Load(snapshot); err != nil {
				t.Fatal(err)
			}
		}
		var got [][2]string
		size, table := 0, b.Table(2)
		for key, value := range table.All() {
			if found, ok := table.Get([]byte(key)); !ok || !bytes.Equal(found, value) {
				t.Fatalf("step %d: Get(%s) = %q, %t; want %q", step, key, found, ok, value)
			}
			got, size = append(got, [2]string{key, string(value)}), size+len(key)+len(value)
		}
		if !slices.Equal(got, want) || table.Len() != len(want) || table.Bytes() != size {
			t.Fatalf("step %d: %d rows of %d bytes: %v\nwant %d bytes: %v", step, table.Len(), table.Bytes(), got, size, want)
		}
	}
}

func TestTable_EmptyTablesKeepTheOlderSnapshotVersion(t *testing.T) {
	var c Changes
	c.Put(1, []byte("a"), nil)
	c.Delete(1, []byte("a"))
	if got, want := bookWith(t, &c).AppendSnapshot(nil, 0, 0), NewBook(nil, nil).AppendSnapshot(nil, 0, 0); !bytes.Equal(got, want) || got[0] != 2 {
		t.Fatalf("snapshot %x, want %x", got, want)
	}
}

func TestTable_DamagedInputChangesNothing(t *testing.T) {
	record := everyRowChange().Bytes()
	for name, bad := range map[string][]byte{
		"truncated":     record[:len(record)-1],
		"older version": append([]byte{recordVersion3}, record[1:]...),
		"table 0":       append(bytes.Clone(record), byte(KindTrim), 0, 0, 0, 0, 0),
		"empty key":     append(bytes.Clone(record), byte(KindDelete), 1, 0, 0),
	} {
		b := NewBook(nil, nil)
		if err := b.Apply(bad, 0, new(Effects)); !errors.Is(err, ErrRecord) || b.Table(1).Len() != 0 {
			t.Errorf("%s: error %v, %d rows", name, err, b.Table(1).Len())
		}
	}
	snapshot := bookWith(t, everyRowChange()).AppendSnapshot(nil, 0, 0)
	for n := range snapshot {
		if err := NewBook(nil, nil).Load(snapshot[:n]); !errors.Is(err, ErrRecord) {
			t.Errorf("snapshot cut to %d of %d bytes: error %v", n, len(snapshot), err)
		}
	}
}

func TestTable_ReserveCountsUncommittedChanges(t *testing.T) {
	b := NewBook(nil, nil)
	b.Table(1).sizeBytes = MaxTableBytes - 15
	var first, second, other Changes
	first.Put(1, []byte("a"), make([]byte, 9))
	second.Put(1, []byte("b"), make([]byte, 9))
	other.Put(2, []byte("b"), make([]byte, 9))
	if err := errors.Join(b.Reserve(&first), b.Reserve(&other)); err != nil {
		t.Fatal(err)
	}
	if err := b.Reserve(&second); !errors.Is(err, ErrTableFull) {
		t.Fatalf("beyond the limit: error %v", err)
	}
	b.Release(&first)
	if err := b.Reserve(&second); err != nil {
		t.Fatalf("after the first was refused: %v", err)
	}
}
