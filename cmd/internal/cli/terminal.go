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

// layoutControls all lie below U+10000. Joiners and variation selectors are not among them: many scripts and emoji need
// those, and they affect only their neighbors.
var layoutControls = []*unicode.RangeTable{unicode.Cc, unicode.Bidi_Control, unicode.Zl, unicode.Zp, deprecatedFormats}

// deprecatedFormats switch mirroring, shaping and digit forms, or hide an annotation.
var deprecatedFormats = &unicode.RangeTable{
	R16: []unicode.Range16{{Lo: 0x206a, Hi: 0x206f, Stride: 1}, {Lo: 0xfff9, Hi: 0xfffb, Stride: 1}},
}

// EscapeFor returns text as it should be written to a stream: escaped for a terminal, and otherwise unchanged.
func EscapeFor(stream any, text string) string {
	if !IsTerminal(stream) {
		return text
	}
	return string(AppendEscaped(nil, []byte(text)))
}

// AppendEscaped appends b so that a terminal displays it instead of acting on it: control characters other than tab and
// newline, characters that reorder or break a line, and bytes that are not UTF-8, become \xNN or \uNNNN.
func AppendEscaped(dst, b []byte) []byte { return appendEscaped(dst, b, layoutControls...) }

// EscapeControls is AppendEscaped for control characters and invalid bytes only.
func EscapeControls(text string) string { return string(appendEscaped(nil, []byte(text), unicode.Cc)) }

func appendEscaped(dst, b []byte, escaped ...*unicode.RangeTable) []byte {
	for len(b) > 0 {
		r, n := utf8.DecodeRune(b)
		switch {
		case r == utf8.RuneError && n == 1, r < ' ' && r != '\t' && r != '\n':
			dst = fmt.Appendf(dst, `\x%02x`, b[0])
		case r > '~' && unicode.In(r, escaped...):
			// encoding/json leaves these raw, so their escape must also be valid JSON.
			dst = fmt.Appendf(dst, `\u%04x`, r)
		default:
			dst = append(dst, b[:n]...)
		}
		b = b[n:]
	}
	return dst
}
