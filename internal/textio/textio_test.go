package textio

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"unicode/utf16"
	"unicode/utf8"
)

func encode16(order binary.AppendByteOrder, s string) string {
	var b []byte
	for _, unit := range utf16.Encode([]rune(s)) {
		b = order.AppendUint16(b, unit)
	}
	return string(b)
}

func le(s string) string { return encode16(binary.LittleEndian, s) }
func be(s string) string { return encode16(binary.BigEndian, s) }

func textLines(input string, limit int) ([]string, error) {
	e, r := Sniff(iotest.OneByteReader(strings.NewReader(input)))
	return collect(TextLines(r, e, limit))
}

func TestText_EveryEncodingReadsAsTheCleanFile(t *testing.T) {
	const clean = "one\n\n \nü 上 😀 \uFFFD\n" // the UTF-16 form of 上 contains the byte of a newline
	crlf := strings.ReplaceAll(clean, "\n", "\r\n")
	for _, input := range []string{clean, crlf, utf8BOM + crlf, le(utf8BOM + crlf), be(utf8BOM + clean), le(clean), be(crlf)} {
		if got, err := Decode([]byte(input)); string(got) != clean || err != nil {
			t.Errorf("Decode(%q) = %q, %v", input, got, err)
		}
		want := slices.Repeat([]string{"one", "ü 上 😀 \uFFFD"}, 2)
		if got, err := textLines(input+input, len(want[1])); !slices.Equal(got, want) || err != nil {
			t.Errorf("lines of twice %q = %q, %v", input, got, err)
		}
	}
}

func TestTextLines_MalformedTextIsAnErrorAtItsLine(t *testing.T) {
	start := le(utf8BOM + "ok\n\n")
	for _, input := range []string{"ok\n\ncaf\xe9\n", start + "x", start + "\x3d\xd8", start + "\x3d\xd8" + le("x\n"), start + "\x00\xde\x00\xde"} {
		got, err := textLines(input, 100)
		if !slices.Equal(got, []string{"ok"}) || !errors.Is(err, ErrEncoding) || !strings.Contains(err.Error(), "line 3") {
			t.Errorf("%q: %q, %v", input, got, err)
		}
	}
	if _, err := textLines("\xff\xfe\x00\x00a\x00\x00\x00", 100); !errors.Is(err, ErrEncoding) {
		t.Errorf("UTF-32: %v", err)
	}
}

func TestSniff_DoesNotWaitBeyondTheFirstLine(t *testing.T) {
	later := strings.NewReader("later")
	Sniff(io.MultiReader(strings.NewReader("a\n"), later))
	if later.Len() != len("later") {
		t.Error("read beyond the first line")
	}
}

func TestFiles_HugeFileIsRefusedWithTheLimit(t *testing.T) {
	path := filepath.Join(t.TempDir(), "huge")
	if err := errors.Join(os.WriteFile(path, nil, 0o600), os.Truncate(path, 3<<30)); err != nil {
		t.Fatal(err)
	}
	if _, err := ReadFile(path); !errors.Is(err, ErrTooLarge) || !strings.Contains(err.Error(), "16 MiB") {
		t.Errorf("ReadFile: %v", err)
	}
	if _, err := ReadSecret(path); !errors.Is(err, ErrTooLarge) || !strings.Contains(err.Error(), "1 MiB") {
		t.Errorf("ReadSecret: %v", err)
	}
}

func TestParseSecret(t *testing.T) {
	for _, c := range []struct{ raw, text, quirks string }{
		{"", "", ""},
		{"s3cret\r\n\r\n", "s3cret", ""},
		{"#s3cret\n", "#s3cret", ""},
		{"s3cret \n", "s3cret", "leading or trailing white space"},
		{le(utf8BOM + "s3cret\r\n"), "s3cret", "UTF-16 encoding"},
		{utf8BOM + "s3cret\n# team a\n", "s3cret", "a byte order mark and 2 lines"},
		{"# team a\n\ns3cret", "s3cret", "3 lines"},
		{"old\nnew\n", "", "2 lines"},
		{"\x80\n\x81", "", ""},
	} {
		if s := ParseSecret([]byte(c.raw)); string(s.Raw) != c.raw || s.Text != c.text || s.Quirks != c.quirks {
			t.Errorf("%q: %q", c.raw, s)
		}
	}
}

// Raw lines lose nothing, text lines are valid and within the limit, and UTF-16 is decoded without loss or not at all.
func FuzzRead(f *testing.F) {
	for _, s := range []string{"", "a\r\n\nb", utf8BOM + "a", le(utf8BOM + "😀\n"), be("ab"), "\xff\xfe\x3d\xd8"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, input string) {
		e, r := Sniff(strings.NewReader(input))
		if lines, err := readLines(r, len(input)); err != nil || strings.Join(lines, "\n") != strings.TrimSuffix(input, "\n") {
			t.Fatalf("raw lines %q, %v", lines, err)
		}
		lines, _ := textLines(input, 20)
		for _, line := range lines {
			if line == "" || len(line) > 20 || !utf8.ValidString(line) || strings.HasSuffix(line, "\r") {
				t.Fatalf("text line %q", line)
			}
		}
		text, err := io.ReadAll(e.decoder(strings.NewReader(input)))
		if err == nil && ((e.Charset == UTF16LE && le(string(text)) != input) || (e.Charset == UTF16BE && be(string(text)) != input)) {
			t.Fatalf("decoded as %q", text)
		}
		if s := ParseSecret([]byte(input)); s.Quirks == "" && s.Text != "" && s.Text != string(bytes.TrimRight(s.Raw, "\r\n")) {
			t.Fatalf("secret %q differs from the file for no stated reason", s.Text)
		}
	})
}
