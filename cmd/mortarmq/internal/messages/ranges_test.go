package messages

import (
	"math/rand/v2"
	"testing"
)

func TestRanges_AgreeWithASet(t *testing.T) {
	r := rand.New(rand.NewPCG(7, 7))
	for range 200 {
		var got ranges
		want := map[uint64]bool{}
		for range 300 {
			seq := 1 + r.Uint64N(60)
			if got.add(seq) == want[seq] {
				t.Fatalf("add(%d) disagrees; runs %v", seq, got.runs)
			}
			want[seq] = true
			if first := 1 + r.Uint64N(60); r.IntN(4) == 0 {
				gone := seqRange{first, first + r.Uint64N(9)}
				got.remove(gone)
				for seq := gone.first; seq <= gone.last; seq++ {
					delete(want, seq)
				}
			}
			for i := 1; i < len(got.runs); i++ {
				if got.runs[i].first <= got.runs[i-1].last+1 {
					t.Fatalf("runs %v are not apart", got.runs)
				}
			}
		}
	}
}

func TestRanges_AreBounded(t *testing.T) {
	var got ranges
	for seq := uint64(0); seq < 4*maxRanges; seq += 2 {
		got.add(seq)
	}
	if len(got.runs) != maxRanges || got.add(4*maxRanges-2) {
		t.Errorf("%d runs", len(got.runs))
	}
}

func TestRanges_ConfirmingMessagesBetweenGapsCopiesNoRuns(t *testing.T) {
	const gap = 5000
	var got ranges
	for i := range uint64(maxRanges) {
		got.add((i + 1) * gap)
	}
	newest := &got.runs[maxRanges-1]
	for i := range uint64(maxRanges - 1) {
		got.remove(seqRange{(i + 1) * gap, (i + 1) * gap})
	}
	if len(got.runs) != 1 || &got.runs[0] != newest {
		t.Errorf("%d runs are left, or the newest has moved", len(got.runs))
	}
}
