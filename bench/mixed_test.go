package bench

import "testing"

func TestMixedGroup_MarksEachMessageOnce(t *testing.T) {
	g := &mixedGroup{seen: make([]uint64, 3)}
	for _, i := range []uint64{0, 63, 64, 191, 64} {
		g.mark(i)
	}
	if g.had.Load() != 4 || g.again.Load() != 1 || !g.mark(1) || g.mark(191) {
		t.Errorf("%d messages, %d again", g.had.Load(), g.again.Load())
	}
}
