// Package textio reads text as editors, shells and spreadsheets save it: UTF-8, or UTF-16 with a byte order mark (BOM),
// with LF or CRLF line endings. Every read has a size limit.
package textio

import (
	"bytes"
	"errors"
	"io"
	"slices"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

const utf8BOM = "\uFEFF"

// ErrEncoding means that the input is not text in a supported encoding.
var ErrEncoding = errors.New("not valid UTF-8 or UTF-16 text: save it as UTF-8")

// NewReader converts r to UTF-8 if it starts with a BOM, and drops the BOM. It passes other input on unchanged.
func NewReader(r io.Reader) io.Reader {
	return transform.NewReader(r, lossless{unicode.BOMOverride(transform.Nop)})
}

// lossless fails where a conversion yields U+FFFD, which the decoder silently puts in place of malformed UTF-16.
type lossless struct{ transform.Transformer }

// Transform implements transform.Transformer.
func (l lossless) Transform(dst, src []byte, atEOF bool) (nDst, nSrc int, err error) {
	// BOMOverride waits for three bytes, which would hold back a first line of one character from a pipe.
	shortLine := len(src) == 2 && src[0] < utf8.RuneSelf && src[1] == '\n'
	nDst, nSrc, err = l.Transformer.Transform(dst, src, atEOF || shortLine)
	converted := !bytes.HasSuffix(src[:nSrc], dst[:nDst])
	if i := bytes.Index(dst[:nDst], []byte("\uFFFD")); converted && i >= 0 {
		return i, nSrc, ErrEncoding
	}
	return nDst, nSrc, err
}

// IsText reports whether b is valid UTF-8 without NUL bytes. Text in an unsupported wide encoding is full of those.
func IsText(b []byte) bool { return utf8.Valid(b) && bytes.IndexByte(b, 0) < 0 }

// Decode returns raw as NewReader does, with LF line endings. It refuses NUL bytes but not invalid UTF-8, so a Latin-1
// comment in a PEM file does no harm.
func Decode(raw []byte) ([]byte, error) {
	text, err := io.ReadAll(NewReader(bytes.NewReader(raw)))
	if err != nil || bytes.IndexByte(text, 0) >= 0 {
		return nil, ErrEncoding
	}
	return bytes.ReplaceAll(text, []byte("\r\n"), []byte("\n")), nil
}

// DecodeSecret returns a token or password as NewReader does, without surrounding white space. It may be binary.
// Comment lines, which start with "#", may accompany a secret of one line.
func DecodeSecret(raw []byte) (string, error) {
	text, err := io.ReadAll(NewReader(bytes.NewReader(raw)))
	lines := slices.DeleteFunc(slices.Collect(bytes.Lines(text)), func(line []byte) bool {
		return Blank(line) || isComment(line)
	})
	if len(lines) == 1 && IsText(text) {
		text = lines[0]
	}
	return string(bytes.TrimSpace(text)), err
}
