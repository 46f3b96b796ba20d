package cli

import (
	"encoding/json"
	"strings"
	"testing"
)

func TestAppendEscaped_LeavesNothingThatReordersOrBreaksALine(t *testing.T) {
	const controls = "\x7f\u0085\u009b\u061c\u200e\u200f\u2028\u2029\u202a\u202b\u202c\u202d\u202e" +
		"\u2066\u2067\u2068\u2069\u206a\u206f\ufff9"
	escaped := AppendEscaped(nil, []byte(`"`+controls+`"`))
	var decoded string
	if err := json.Unmarshal(escaped, &decoded); err != nil || decoded != controls ||
		strings.ContainsAny(string(escaped), controls) {
		t.Errorf("got %q: %v", escaped, err)
	}
	const text = "שלום می\u200cروم 👩\u200d💻 é\t\n"
	if got := string(AppendEscaped(nil, []byte(text))); got != text {
		t.Errorf("ordinary text became %q", got)
	}
}
