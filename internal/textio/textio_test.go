package textio

import (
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
	return collect(TextLines(iotest.OneByteReader(strings.NewReader(input)), limit))
}

func TestText_EveryEncodingReadsAsTheCleanFile(t *testing.T) {
	const clean = "one\n\n \nü 上 😀\n" // the UTF-16 form of 上 contains the byte of a newline
	crlf := strings.ReplaceAll(clean, "\n", "\r\n")
	for _, input := range []string{clean, crlf, utf8BOM + crlf, le(utf8BOM + crlf), be(utf8BOM + clean)} {
		if got, err := Decode([]byte(input)); string(got) != clean || err != nil {
			t.Errorf("Decode(%q) = %q, %v", input, got, err)
		}
		want := slices.Repeat([]string{"one", "ü 上 😀"}, 2)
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
}

func TestText_OtherWideEncodingsAreRefused(t *testing.T) {
	for _, input := range []string{le("ab\n"), be("ab\n"), "\xff\xfe\x00\x00a\x00\x00\x00", "\x00\x00\xfe\xff\x00\x00\x00a"} {
		if got, err := Decode([]byte(input)); !errors.Is(err, ErrEncoding) {
			t.Errorf("Decode(%q) = %q, %v", input, got, err)
		}
		if got, err := textLines(input, 100); len(got) > 0 || !errors.Is(err, ErrEncoding) {
			t.Errorf("lines of %q = %q, %v", input, got, err)
		}
	}
}

func TestText_UTF8MayHoldTheReplacementCharacter(t *testing.T) {
	for _, input := range []string{"a\uFFFD", utf8BOM + "a\uFFFD"} {
		if got, err := Decode([]byte(input)); string(got) != "a\uFFFD" || err != nil {
			t.Errorf("Decode(%q) = %q, %v", input, got, err)
		}
	}
}

func TestTextLines_DoesNotWaitBeyondTheFirstLine(t *testing.T) {
	later := strings.NewReader("later")
	line, err := TextLines(io.MultiReader(strings.NewReader("a\n"), later), 100).Next()
	if string(line) != "a" || err != nil || later.Len() != len("later") {
		t.Errorf("got %q, %v, with %d bytes left", line, err, later.Len())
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
	if _, err := ReadRawSecret(path); !errors.Is(err, ErrTooLarge) || !strings.Contains(err.Error(), "1 MiB") {
		t.Errorf("ReadRawSecret: %v", err)
	}
}

func TestDecodeSecret(t *testing.T) {
	for raw, want := range map[string]string{
		"": "", "s3cret\r\n\r\n": "s3cret", "#s3cret\n": "#s3cret", " s3cret \n": "s3cret", utf8BOM + "s3cret\n": "s3cret",
		le(utf8BOM + "s3cret\r\n"): "s3cret", "\x80\x00\r\n\x81\n": "\x80\x00\r\n\x81",
		"# team a\r\ns3cret\r\n\r\n# old\r\n": "s3cret", "one\ntwo\n": "one\ntwo", "\x80\n#\x81": "\x80\n#\x81",
	} {
		if got, err := DecodeSecret([]byte(raw)); got != want || err != nil {
			t.Errorf("%q: %q, %v", raw, got, err)
		}
	}
	if _, err := DecodeSecret([]byte(le(utf8BOM+"s3cret") + "x")); !errors.Is(err, ErrEncoding) {
		t.Errorf("truncated UTF-16: %v", err)
	}
}

// Raw lines lose nothing, text lines are valid and within the limit, and UTF-16 is decoded without loss or not at all.
func FuzzRead(f *testing.F) {
	for _, s := range []string{"", "a\r\n\nb", utf8BOM + "a", le(utf8BOM + "😀\n"), be("ab"), "\xff\xfe\x3d\xd8"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, input string) {
		if lines, err := readLines(strings.NewReader(input), len(input)); err != nil || strings.Join(lines, "\n") != strings.TrimSuffix(input, "\n") {
			t.Fatalf("raw lines %q, %v", lines, err)
		}
		lines, _ := textLines(input, 20)
		for _, line := range lines {
			if line == "" || len(line) > 20 || !utf8.ValidString(line) || strings.HasSuffix(line, "\r") {
				t.Fatalf("text line %q", line)
			}
		}
		text, err := io.ReadAll(NewReader(strings.NewReader(input)))
		marked := utf8BOM + string(text)
		if err == nil && !slices.Contains([]string{string(text), marked, le(marked), be(marked)}, input) {
			t.Fatalf("decoded as %q", text)
		}
	})
}

func TestFirstSecret_SkipsCommentsUnlessOneStandsAlone(t *testing.T) {
	for input, want := range map[string]string{
		"": "", "a\nb\n": "a", "\n# note\na\n": "a", "#a\n\n": "#a", "# one\n# two\n": "",
	} {
		if got, err := RawLines(strings.NewReader(input), 20).FirstSecret(); string(got) != want || err != nil {
			t.Errorf("%q: %q, %v", input, got, err)
		}
	}
}
