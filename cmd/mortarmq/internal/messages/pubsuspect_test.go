package messages

import (
	"fmt"
	"strings"
	"testing"
)

func TestPub_WarnsAboutALineBreakInQuotes(t *testing.T) {
	for row, want := range map[string]bool{
		"ann,\"Main St 1\nSpringfield\",12.50":           true,
		"ann,12.50,\"Main St 1\r\nSpringfield\",paid":    true,
		"ann,\"the \"\"Mill\"\", rear\nSpringfield\",12": true,
		`ann,a 12" pizza`:           false,
		`ann,{"n":1,"size":"12\""}`: false,
	} {
		var said string
		in := newPubInput(&pubOptions{keySeparator: ",", text: true}, strings.NewReader("bob,High St 2\n"+row),
			func(format string, args ...any) { said += fmt.Sprintf(format, args...) })
		for err := error(nil); err == nil; {
			_, err = in.next()
		}
		if got := strings.HasPrefix(said, "warning: line 2 ") && strings.Contains(said, "line break"); got != want {
			t.Errorf("%q: %q", row, said)
		}
	}
}
