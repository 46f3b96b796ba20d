package broker

import (
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/engine/coord"
)

func TestHealth_OnlyCountsRetentionHoldsWithAdminAuth(t *testing.T) {
	holds := []coord.RetentionHold{{Topic: "payroll", Group: "audit"}, {Topic: "payroll", Group: "bank"}}
	c := config.Default()
	if got := newSource(&c).describeHolds(holds); !slices.Equal(got, holdRemarks(holds)) {
		t.Errorf("without admin_auth: %q", got)
	}
	c.AdminAuth = true
	for n, want := range [][]string{nil, {"1 group blocks retention; see /topics"}, {"2 groups block retention; see /topics"}} {
		if got := newSource(&c).describeHolds(holds[:n]); !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
