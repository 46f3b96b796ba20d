package costs

import (
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// measure is a column of the table.
type measure int

const (
	// elapsed is in milliseconds. It is the whole time of a burst or backlog, and otherwise a message's mean delay.
	elapsed measure = iota
	requests
	wireBytes
	diskBytes
	measures
)

func (m measure) String() string { return [measures]string{"time", "requests", "wire", "disk"}[m] }

// cost is what one run took.
type cost [measures]float64

// typicalCost returns the lowest time of the runs, and the median of each count. Noise only adds time, but it moves
// counts both ways: a producer whose sending thread is delayed makes fewer, larger requests.
func typicalCost(runs []cost) (typical cost) {
	figures := make([]float64, len(runs))
	for m := range measures {
		for i, run := range runs {
			figures[i] = run[m]
		}
		slices.Sort(figures)
		if m == elapsed {
			typical[m] = figures[0]
		} else {
			typical[m] = figures[len(figures)/2]
		}
	}
	return typical
}

// excesses returns the measures in which ours is over twice Kafka's, by a difference that is more than noise.
func excesses(ours, kafka, noise cost) (over []measure) {
	for m := range measures {
		if ours[m] > 2*kafka[m] && ours[m]-kafka[m] > noise[m] {
			over = append(over, m)
		}
	}
	return over
}

// listing matches a line of the manual's table of costs: rows, measures and cause.
var listing = regexp.MustCompile("(?m)^\\| `([^`]+/[^`]+)` \\| ([a-z, ]+) \\| \\S.* \\|$")

// listed reports whether the manual gives a cause for an excess. A * in its rows stands for any text without a slash.
func listed(manual, row string, m measure) bool {
	return slices.ContainsFunc(listing.FindAllStringSubmatch(manual, -1), func(cells []string) bool {
		matched, err := path.Match(cells[1], row)
		return err == nil && matched && slices.Contains(strings.Split(cells[2], ", "), m.String())
	})
}

func TestTypicalCost_HasTheLowestTimeAndMedianCounts(t *testing.T) {
	got := typicalCost([]cost{{90, 30, 2, 9}, {50, 1000, 1, 8}, {70, 400, 3, 7}})
	if want := (cost{50, 400, 2, 8}); got != want {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestExcesses_AreOverTwiceKafkasAndBeyondNoise(t *testing.T) {
	got := excesses(cost{3, 201, 200, 50}, cost{1, 100, 100, 0}, cost{elapsed: 2})
	if want := []measure{requests, diskBytes}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestListed_ExcusesOnlyItsOwnRowsAndMeasures(t *testing.T) {
	const manual = "| `*/paced/100B` | wire, disk | A cause. |\n| `*/burst/100B` | disk |  |\n"
	if !listed(manual, "java/paced/100B", diskBytes) {
		t.Error("a listed cost is not excused")
	}
	for name, excused := range map[string]bool{
		"another measure":        listed(manual, "java/paced/100B", elapsed),
		"another row":            listed(manual, "java/paced/defaults", diskBytes),
		"a cost without a cause": listed(manual, "java/burst/100B", diskBytes),
	} {
		if excused {
			t.Errorf("%s is excused", name)
		}
	}
}
