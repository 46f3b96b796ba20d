package host

import "testing"

func TestNodeSpec_KeepsTheDefaultJournalUnlessOneIsChosen(t *testing.T) {
	const key = "journal_max_files"
	none, set := &Options{}, &Options{MortardSettings: map[string]any{key: 3}}
	for _, tt := range []struct {
		spec    NodeSpec
		options *Options
		want    any
	}{
		{NodeSpec{}, none, nil},
		{NodeSpec{SmallJournals: true}, none, 8},
		{NodeSpec{SmallJournals: true}, set, 3},
		{NodeSpec{Settings: map[string]any{key: 5}}, set, 5},
	} {
		if got := tt.spec.config(tt.options)[key]; got != tt.want {
			t.Errorf("%+v with %v: got %v, want %v", tt.spec, tt.options.MortardSettings, got, tt.want)
		}
	}
}
