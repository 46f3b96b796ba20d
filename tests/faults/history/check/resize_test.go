package check

import (
	"slices"
	"testing"
)

func purge(before uint64, told Time) edit {
	return func(h *History) { h.Purges = append(h.Purges, Purge{Position{0, before}, 4 * s, told}) }
}

func growth(sent, told Time) edit {
	return func(h *History) { h.Growths = append(h.Growths, Growth{2, sent, told}) }
}

func earliest(offset uint64) edit {
	return func(h *History) { h.Earliest = map[int]uint64{0: offset} }
}

func lostTwo(h *History) { h.Log, h.Removed[0] = h.Log[2:], 2 }

func handledOnlyM3(h *History) { h.Jobs = h.Jobs[2:] }

func workerStartedLate(h *History) { h.Jobs[0].WorkerStarted = 10 * s }

func m1Delayed(h *History) { h.Messages[0].Delay = s }

// m3Elsewhere stores m3 in a second partition.
func m3Elsewhere(h *History) {
	at := Position{1, 1}
	h.Messages[2].At, h.Log[2].At, h.Jobs[2].At, h.Removed[0], h.Removed[1] = at, at, at, 0, 0
}

func TestCheck_GrowthAndPurges(t *testing.T) {
	for name, c := range map[string]struct {
		edits []edit
		want  []Rule
	}{
		"a purge removes unfinished messages": {[]edit{purge(3, 5*s), lostTwo, handledOnlyM3}, nil},
		"an unconfirmed purge takes effect":   {[]edit{purge(3, 0), lostTwo}, nil},
		"an unconfirmed purge has no effect":  {[]edit{purge(3, 0)}, nil},
		"a restore undoes a purge":            {[]edit{purge(3, 5*s), rollback(4*s, 6*s)}, nil},
		"a confirmed purge has no effect":     {[]edit{purge(3, 5*s)}, []Rule{Resized}},
		"a purge removes too much":            {[]edit{purge(2, 5*s), lostTwo}, []Rule{Lost}},
		"a new worker gets a purged message":  {[]edit{purge(3, 5*s), lostTwo, workerStartedLate}, []Rule{Resized}},
		"a purge misses a delayed message": {
			[]edit{purge(3, 5*s), lostTwo, workerStartedLate, m1Delayed}, []Rule{Resized},
		},
		"a purge keeps a bundle": {
			[]edit{purge(3, 5*s), lostTwo, workerStartedLate, m1Delayed, retention("1000", 2)}, nil,
		},
		"a purge moves the earliest offset":   {[]edit{purge(3, 5*s), lostTwo, earliest(2)}, nil},
		"the earliest offset stays behind":    {[]edit{purge(3, 5*s), lostTwo, earliest(1)}, []Rule{Resized}},
		"the earliest offset passes a purge":  {[]edit{purge(3, 5*s), lostTwo, earliest(3)}, []Rule{Resized}},
		"the earliest offset moves by itself": {[]edit{earliest(1)}, []Rule{Resized}},
		"a key moves after growth":            {[]edit{growth(2*s, 3*s), m3Elsewhere}, nil},
		"a key moves before growth":           {[]edit{growth(5*s, 6*s), m3Elsewhere}, []Rule{Reordered}},
		"confirmed partitions are missing":    {[]edit{growth(2*s, 3*s)}, []Rule{Resized}},
		"a group skips a new partition":       {[]edit{growth(2*s, 3*s), m3Elsewhere, unhandled}, []Rule{Unfinished}},
	} {
		if got, violations := rulesBroken(c.edits); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, violations, c.want)
		}
	}
}
