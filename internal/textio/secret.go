package textio

import (
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"
)

// Secret is the content of a token or secret file. Any bytes can be a secret, and the other side may have been set up from the
// same untidy file, so the caller gets both readings.
type Secret struct {
	// Raw is the content, byte for byte.
	Raw []byte
	// Text is the line that the author most likely meant: decoded, and without surrounding white space, blank lines and lines
	// that start with "#". It is empty if the content is not text or has several such lines.
	Text string
	// Quirks completes "the file has ..." with what makes Raw more than one plain line, such as "a byte order mark and 2 lines".
	// It is empty for a clean file and for binary content, and never contains the secret.
	Quirks string
}

// ReadSecret reads a file of at most MaxSecretSize bytes. Errors name the file.
func ReadSecret(path string) (Secret, error) {
	raw, err := readRaw(path, MaxSecretSize)
	if err != nil {
		return Secret{}, err
	}
	return ParseSecret(raw), nil
}

// ParseSecret is ReadSecret for content in memory. The result keeps raw.
func ParseSecret(raw []byte) Secret {
	s := Secret{Raw: raw}
	text, err := Decode(raw)
	if err != nil || !utf8.Valid(text) {
		return s
	}
	var quirks []string
	if e := detect(raw); e.Charset != UTF8 {
		quirks = append(quirks, "UTF-16 encoding")
	} else if e.BOM {
		quirks = append(quirks, "a byte order mark")
	}
	lines := strings.Split(strings.TrimRight(string(text), "\r\n"), "\n")
	if len(lines) > 1 {
		quirks = append(quirks, fmt.Sprintf("%d lines", len(lines)))
	} else if strings.TrimSpace(lines[0]) != lines[0] {
		quirks = append(quirks, "leading or trailing white space")
	}
	s.Quirks = strings.Join(quirks, " and ")

	lines = slices.DeleteFunc(lines, func(line string) bool { return strings.TrimSpace(line) == "" })
	if len(lines) > 1 { // a secret that stands alone may itself start with "#"
		lines = slices.DeleteFunc(lines, func(line string) bool { return strings.HasPrefix(strings.TrimSpace(line), "#") })
	}
	if len(lines) == 1 {
		s.Text = strings.TrimSpace(lines[0])
	}
	return s
}
