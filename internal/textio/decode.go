// Package textio reads text as editors, shells and spreadsheets save it: UTF-8 or UTF-16, with or without a byte order mark
// (BOM), with LF or CRLF line endings. Every read has a size limit.
package textio

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"unicode/utf16"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Charset is a Unicode encoding form, named as in messages.
type Charset string

// The charsets that are recognized. UTF-32 is recognized only to be named in an error.
const (
	UTF8    Charset = "UTF-8"
	UTF16LE Charset = "UTF-16LE"
	UTF16BE Charset = "UTF-16BE"
	UTF32   Charset = "UTF-32"
)

// Encoding is what the first bytes of an input say about it.
type Encoding struct {
	Charset Charset
	BOM     bool
}

const utf8BOM = "\xef\xbb\xbf"

// ErrEncoding means that the input is not valid in a supported encoding.
var ErrEncoding = errors.New("not valid UTF-8 or UTF-16 text: save it as UTF-8")

// sniffLen is how many bytes detect needs.
const sniffLen = 4

// detect recognizes a BOM, or UTF-16 without one if it starts with two Latin-1 characters.
func detect(head []byte) Encoding {
	has := func(prefix string) bool { return bytes.HasPrefix(head, []byte(prefix)) }
	switch {
	case has(utf8BOM):
		return Encoding{UTF8, true}
	case has("\xff\xfe\x00\x00"), has("\x00\x00\xfe\xff"):
		return Encoding{UTF32, true}
	case has("\xff\xfe"):
		return Encoding{UTF16LE, true}
	case has("\xfe\xff"):
		return Encoding{UTF16BE, true}
	case len(head) < sniffLen:
	case head[0] != 0 && head[1] == 0 && head[2] != 0 && head[3] == 0:
		return Encoding{UTF16LE, false}
	case head[0] == 0 && head[1] != 0 && head[2] == 0 && head[3] != 0:
		return Encoding{UTF16BE, false}
	}
	return Encoding{UTF8, false}
}

// Sniff detects the encoding of r and returns a reader of the same, unchanged bytes. It never waits for input beyond the first
// newline, so a short first line from a pipe or a terminal is not held back. A read error is left for the returned reader.
func Sniff(r io.Reader) (Encoding, io.Reader) {
	head := make([]byte, 0, sniffLen)
	for len(head) < sniffLen && !bytes.Contains(head, []byte("\n")) {
		n, err := r.Read(head[len(head):sniffLen])
		head = head[:len(head)+n]
		if err != nil {
			r = errorReader{err}
			break
		}
	}
	return detect(head), io.MultiReader(bytes.NewReader(head), r)
}

type errorReader struct{ err error }

func (r errorReader) Read([]byte) (int, error) { return 0, r.err }

// decoder converts r to UTF-8. A BOM comes out as U+FEFF.
func (e Encoding) decoder(r io.Reader) io.Reader {
	order, endianness := binary.ByteOrder(binary.LittleEndian), unicode.LittleEndian
	switch e.Charset {
	case UTF16LE:
	case UTF16BE:
		order, endianness = binary.BigEndian, unicode.BigEndian
	case UTF32:
		return errorReader{ErrEncoding}
	default:
		return r
	}
	return transform.NewReader(r, strictUTF16{unicode.UTF16(endianness, unicode.IgnoreBOM).NewDecoder(), order})
}

// strictUTF16 fails on truncated input and unpaired surrogates, which the wrapped decoder would silently turn into U+FFFD.
type strictUTF16 struct {
	transform.Transformer
	order binary.ByteOrder
}

// Transform implements transform.Transformer.
func (s strictUTF16) Transform(dst, src []byte, atEOF bool) (nDst, nSrc int, err error) {
	valid := s.validPrefix(src)
	nDst, nSrc, err = s.Transformer.Transform(dst, src[:valid], true)
	switch {
	case err != nil || valid == len(src):
	case !atEOF && len(src)-valid < 4:
		err = transform.ErrShortSrc
	default:
		err = ErrEncoding
	}
	return nDst, nSrc, err
}

// validPrefix returns how many bytes at the start of src are whole characters.
func (s strictUTF16) validPrefix(src []byte) (n int) {
	for n+2 <= len(src) {
		switch unit := rune(s.order.Uint16(src[n:])); {
		case !utf16.IsSurrogate(unit):
			n += 2
		case n+4 <= len(src) && utf16.DecodeRune(unit, rune(s.order.Uint16(src[n+2:]))) > 0xFFFF:
			n += 4
		default:
			return n
		}
	}
	return n
}

// Decode returns raw as UTF-8 with LF line endings and no BOM. Input that is not UTF-16 is not validated, so a Latin-1 comment
// in a PEM file does no harm.
func Decode(raw []byte) ([]byte, error) {
	text, err := io.ReadAll(detect(raw).decoder(bytes.NewReader(raw)))
	if err != nil {
		return nil, err
	}
	return bytes.ReplaceAll(bytes.TrimPrefix(text, []byte(utf8BOM)), []byte("\r\n"), []byte("\n")), nil
}
