package health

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
		"free disk space":      {Ranges: 75, MaxRanges: 100},
		"new ones are refused": {Ranges: 100, MaxRanges: 100},
	} {
		if got := strings.Join(KafkaTransactions(s), "; "); !strings.Contains(got, want) || (want == "" && got != "") {
			t.Errorf("%+v: got %q, want %q", s, got, want)
		}
	}
}

func TestCorruptGroupRemarks_NameGroupsOnlyIfNamesArePublic(t *testing.T) {
	for privateNames, want := range map[bool]string{
		false: `Kafka groups with corrupt offsets: 4 ["a" "b" "c"], see the leader's log`,
		true:  `Kafka groups with corrupt offsets: 4, see the leader's log`,
	} {
		remarks := corruptGroupRemarks("offsets", []string{"a", "b", "c", "d"}, privateNames)
		if got := strings.Join(remarks, "; "); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	if remarks := corruptGroupRemarks("offsets", nil, false); remarks != nil {
		t.Errorf("without corrupt groups: %q", remarks)
	}
}
