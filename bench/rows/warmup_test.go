package rows

import (
	"slices"
	"testing"
)

func TestJudge_WaitsForRateMemoryAndCompilers(t *testing.T) {
	for _, tt := range []struct {
		name           string
		windows        int
		last           window
		steady, rested bool
	}{
		{"too few windows", 2, window{speed: 100, rss: 100}, false, false},
		{"unchanged", 3, window{speed: 104, rss: 101}, true, true},
		{"slower", 3, window{speed: 80, rss: 100}, true, true},
		{"a little faster", 3, window{speed: 108, rss: 100}, true, false},
		{"faster", 3, window{speed: 120, rss: 100}, false, false},
		{"memory grows", 3, window{speed: 100, rss: 110}, true, false},
		{"compiling", 3, window{speed: 100, rss: 100, compiling: 0.3}, true, false},
	} {
		windows := slices.Repeat([]window{{speed: 100, rss: 100}}, 3)
		windows = append(windows, slices.Repeat([]window{tt.last}, tt.windows)...)
		if steady, rested := judge(windows); steady != tt.steady || rested != tt.rested {
			t.Errorf("%s: steady %v, rested %v", tt.name, steady, rested)
		}
	}
}
