package clientapp

import (
	"os/exec"
	"strings"
	"testing"
	"time"
)

func TestStream_FindsLossesDuplicatesAndDisorder(t *testing.T) {
	for output, want := range map[string]string{
		`0 1 1\n0 2 2\n0 3 3\n`:               "",
		`0 1 1\n0 2 2\n0 1 1\n0 2 2\n0 3 3\n`: "",
		`1 1 2\n0 1 1\n0 2 3\n`:               "",
		`0 1 1\n0 2 3\n`:                      "message 2 of 3 is missing",
		`0 1 1\n0 2 2\n0 3 2\n0 4 3\n`:        "message 2 is stored twice",
		`0 1 1\n0 2 3\n0 3 2\n`:               "message 2 arrived after 3",
		`hello\n`:                             "is not a message",
	} {
		s := NewStream(func(string) error { return nil }, 0)
		for range 3 {
			if err := s.Send(); err != nil {
				t.Fatal(err)
			}
		}
		consumer, err := Start("the consumer", exec.Command("printf", output))
		if err != nil {
			t.Fatal(err)
		}
		longest, err := s.Await(t.Context(), consumer, time.Time{})
		consumer.Kill()
		if want == "" && (err != nil || longest <= 0) {
			t.Errorf("%s: got %v and a wait of %v", output, err, longest)
		}
		if want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: got %v, want %q", output, err, want)
		}
	}
}
