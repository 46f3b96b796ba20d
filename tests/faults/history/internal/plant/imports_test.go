package plant

import (
	"fmt"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/tests/faults/history/check"
)

func TestRun_TheCheckerReportsADamagedImport(t *testing.T) {
	h := recorded()
	for n := uint64(1); n <= 9; n++ { // each follows a gap, and the first four are stored during a backup
		e := check.Entry{Content: check.Content{Value: fmt.Sprintf("i%d:", n)}, At: check.Position{Sequence: 2 * n}}
		told := 20*s + check.Time(n)*s
		h.Import.Source = append(h.Import.Source, e)
		h.Import.Appends = append(h.Import.Appends, check.Append{At: e.At, Stored: 2 * n, Sent: told, Told: told})
	}
	h.Import.Reads = []check.Read{{Reader: "n0", From: 1, Next: 19, Log: h.Import.Source}}
	counts, missed := Run(h, check.Check)
	if !slices.Contains(counts, Count{"imported wrongly", 26, 22, 22}) || len(missed) > 0 {
		t.Errorf("got %v; missed: %v", counts, missed)
	}
	if violations := check.Check(h); len(violations) > 0 {
		t.Errorf("planting has changed the history: %v", violations)
	}
	for name, lenient := range map[string]judge{
		"reads are not compared":        ignoring(func(h *check.History) { h.Import.Reads = nil }),
		"confirmations are not counted": ignoring(func(h *check.History) { h.Import.Appends = nil }),
	} {
		if counts, missed := Run(h, lenient); len(missed) == 0 {
			t.Errorf("%s: nothing was missed: %v", name, counts)
		}
	}
}
