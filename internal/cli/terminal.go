package cli

import (
	"fmt"
	"os"
	"unicode"
	"unicode/utf8"

	"golang.org/x/term"
)

// IsTerminal reports whether one of the standard streams is a terminal.
func IsTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// AppendEscaped appends b so that a terminal displays it instead of acting on it: control characters other than tab and
// newline, and bytes that are not UTF-8, become \xNN or \uNNNN.
func AppendEscaped(dst, b []byte) []byte {
	for len(b) > 0 {
		r, n := utf8.DecodeRune(b)
		switch {
		case r == utf8.RuneError && n == 1, r < ' ' && r != '\t' && r != '\n':
			dst = fmt.Appendf(dst, `\x%02x`, b[0])
		case r > ' ' && unicode.IsControl(r): // encoding/json leaves these raw, so their escape must also be valid JSON
			dst = fmt.Appendf(dst, `\u%04x`, r)
		default:
			dst = append(dst, b[:n]...)
		}
		b = b[n:]
	}
	return dst
}
