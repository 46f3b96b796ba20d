package plant

import (
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/tests/faults/history/check"
)

func TestRun_TheCheckerReportsMisleadingEpochs(t *testing.T) {
	h := recorded()
	h.Epochs = []check.Statement{
		{Kind: check.Serves, Epoch: 2}, {Kind: check.Serves, Epoch: 3, Leader: 1}, {Kind: check.AtOffset, Epoch: -1},
		{Kind: check.OfBatch, Epoch: 2, Offset: 4}, {Kind: check.OfBatch, Epoch: 3, Offset: 9},
	}
	counts, missed := Run(h, check.Check)
	if !slices.Contains(counts, Count{"leader's epoch wrong", 6, 6, 6}) ||
		!slices.Contains(counts, Count{"position's epoch too high", 2, 2, 2}) || len(missed) > 0 {
		t.Errorf("got %v; missed: %v", counts, missed)
	}
	if _, missed := Run(h, ignoring(func(h *check.History) { h.Epochs = nil })); len(missed) != 8 {
		t.Errorf("a checker without the rule has missed %v", missed)
	}
}
