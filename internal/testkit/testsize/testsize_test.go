package testsize

import (
	"flag"
	"testing"
)

type recorder struct {
	testing.TB
	attrs string
}

func (r *recorder) Attr(key, value string) { r.attrs += key + "=" + value }

func (r *recorder) Skip(...any) { r.attrs += ", skipped" }

func TestSkipIfQuick_MarksWhatItSkips(t *testing.T) {
	for quick, want := range map[string]string{"1": "shortened=true, skipped", "": ""} {
		t.Setenv(QuickVariable, quick)
		r := &recorder{TB: t}
		SkipIfQuick(r)
		if r.attrs != want {
			t.Errorf("%s=%q: got %q, want %q", QuickVariable, quick, r.attrs, want)
		}
	}
}

func TestPick_MarksOnlyShortenedTests(t *testing.T) {
	short := flag.Lookup("test.short").Value
	defer short.Set(short.String())
	for _, tt := range []struct{ short, size, attrs string }{
		{"true", "small", "shortened=true"},
		{"false", "large", ""},
	} {
		if err := short.Set(tt.short); err != nil {
			t.Fatal(err)
		}
		r := &recorder{TB: t}
		if size := Pick(r, "small", "large"); size != tt.size || r.attrs != tt.attrs {
			t.Errorf("-short=%s: got %q with attributes %q, want %q with %q", tt.short, size, r.attrs, tt.size, tt.attrs)
		}
	}
}
