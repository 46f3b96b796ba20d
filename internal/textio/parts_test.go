package textio

import (
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
)

// joinParts returns the lines of text, and the error that ended them.
func joinParts(t *testing.T, text string) (lines []string, err error) {
	parts, line := TextParts(strings.NewReader(text)), ""
	for {
		part, err := parts.Next()
		if err != nil {
			return lines, err
		}
		if len(part.Text) > lineBuffer+4 {
			t.Fatalf("a part has %d bytes", len(part.Text))
		}
		line += string(part.Text)
		if !part.Continues {
			lines, line = append(lines, line), ""
		}
	}
}

func TestParts_AddUpToTheLinesWhereverTheyAreCut(t *testing.T) {
	for shift := range 12 {
		long := strings.Repeat("a", lineBuffer-shift) + "\U0001F600é€"
		lines, err := joinParts(t, long+"\r\n \n"+utf8BOM+"b\r\n"+long)
		if !errors.Is(err, io.EOF) || !slices.Equal(lines, []string{long, "b", long}) {
			t.Errorf("shift %d: %d lines, and %v", shift, len(lines), err)
		}
	}
}

func TestParts_MalformedTextIsAnErrorAtItsLine(t *testing.T) {
	_, err := joinParts(t, "a\n\n"+strings.Repeat("a", 2*lineBuffer)+"\xff\n")
	if !errors.Is(err, ErrEncoding) || !strings.Contains(err.Error(), "line 3") {
		t.Errorf("got %v", err)
	}
}
