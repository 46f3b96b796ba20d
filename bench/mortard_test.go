package bench

import "testing"

func TestNodeSpec_KeepsTheDefaultJournalUnlessOneIsChosen(t *testing.T) {
	const key = "journal_max_files"
	none, set := &Options{}, &Options{MortardSettings: map[string]any{key: 3}}
	for _, tt := range []struct {
		spec    nodeSpec
		options *Options
		want    any
	}{
		{nodeSpec{}, none, nil},
		{nodeSpec{smallJournals: true}, none, 8},
		{nodeSpec{smallJournals: true}, set, 3},
		{nodeSpec{settings: map[string]any{key: 5}}, set, 5},
	} {
		if got := tt.spec.config(tt.options)[key]; got != tt.want {
			t.Errorf("%+v with %v: got %v, want %v", tt.spec, tt.options.MortardSettings, got, tt.want)
		}
	}
}
