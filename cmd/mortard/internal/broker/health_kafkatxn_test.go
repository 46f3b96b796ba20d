package broker

import (
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
)

func TestHealth_WarnsOfLongKafkaTransactionsAndOfTheirLimit(t *testing.T) {
	for want, s := range map[string]coord.KafkaTxStats{
		"":                     {OldestOpen: 15 * time.Minute, Ranges: 74, MaxRanges: 100},
		"for over 15 minutes":  {OldestOpen: 16 * time.Minute, MaxRanges: 100},
		"near their limit":     {Ranges: 75, MaxRanges: 100},
		"cluster finalize":     {Ranges: 75, MaxRanges: 100},
		"new ones are refused": {Ranges: 100, MaxRanges: 100},
	} {
		if got := strings.Join(kafkaTxRemarks(s), "; "); !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%+v: got %q, want %q", s, got, want)
		}
	}
}
