package incarnation

import (
	"bytes"
	"encoding/hex"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

func TestTable_MatchesAMap(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	var table Table
	model := map[uint16]uint64{}
	for inc := uint64(1); inc <= 20; inc++ {
		changes := map[uint16]uint64{}
		for range 30 {
			changes[uint16(1+rng.IntN(50))], changes[uint16(65535-rng.IntN(50))] = inc, inc
		}
		next := table.With(changes)
		if got, want := table.Diff(next), slices.Sorted(maps.Keys(changes)); !slices.Equal(got, want) {
			t.Fatalf("Diff = %v, want %v", got, want)
		}
		maps.Copy(model, changes)
		var err error
		if table, _, err = Decode(next.Append(nil)); err != nil || table.Newest() != inc {
			t.Fatalf("Decode: newest %d, %v", table.Newest(), err)
		}
		for id := range 1 << 16 {
			if got := table.Of(uint16(id)); got != model[uint16(id)] {
				t.Fatalf("Of(%d) = %d, want %d", id, got, model[uint16(id)])
			}
		}
	}
}

const frozen = "0002" + "000100020000000000000007" + "000500050000000000000009"

func TestTable_FrozenBytes(t *testing.T) {
	if got := hex.EncodeToString(Table{}.With(map[uint16]uint64{1: 7, 2: 7, 5: 9}).Append(nil)); got != frozen {
		t.Errorf("encoded as %s, want %s", got, frozen)
	}
}

func FuzzDecode(f *testing.F) {
	seed, _ := hex.DecodeString(frozen)
	f.Add(seed)
	f.Fuzz(func(t *testing.T, b []byte) {
		if table, rest, err := Decode(b); err == nil && !bytes.Equal(append(table.With(nil).Append(nil), rest...), b) {
			t.Errorf("% x is not canonical", b)
		}
	})
}
