package health

import (
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/engine/coord"
)

func TestHealth_OnlyCountsRetentionHoldsWithAdminAuth(t *testing.T) {
	holds := []coord.RetentionHold{{Topic: "payroll", Group: "audit"}, {Topic: "payroll", Group: "bank"}}
	if got := RetentionHolds(holds, false); !slices.Equal(got, holdRemarks(holds)) {
		t.Errorf("without admin_auth: %q", got)
	}
	for n, want := range [][]string{nil, {"1 group blocks retention; see /topics"}, {"2 groups block retention; see /topics"}} {
		if got := RetentionHolds(holds[:n], true); !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestHealth_NamesTheLargestRetentionHolds(t *testing.T) {
	holds := []coord.RetentionHold{{Topic: "t", Group: "z"}, {Topic: "t", Group: "a\nb"}, {Topic: "u", Group: "m"}, {Topic: "t", Group: "small"}}
	want := `serving; group "a\nb" blocks retention on topic "t"; group "m" blocks retention on topic "u"; group "z" blocks retention on topic "t"; 1 more in /topics`
	if got := (Report{State: "serving", Conditions: holdRemarks(holds)}).String(); got != want {
		t.Errorf("got %s", got)
	}
}
