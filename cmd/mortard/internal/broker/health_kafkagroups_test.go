package broker

import (
	"strings"
	"testing"
)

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

func TestCorruptGroupsGauge_CountsEachGroupOnce(t *testing.T) {
	if got := corruptGroupsGauge([]string{"a", "c"}, []string{"a", "b"}).Value; got != 3 {
		t.Errorf("got %v, want 3", got)
	}
}
