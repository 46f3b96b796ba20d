package messages

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"testing"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/internal/clientkit/msgjson"
)

func TestFormat_ValueAndTemplates(t *testing.T) {
	defer func(real func() time.Time) { now = real }(now)
	now = func() time.Time { return time.Date(2026, 2, 3, 4, 5, 6, 7_000_000, time.UTC) }
	m := &received{Topic: "t", Attempt: 2, StoredMessage: client.StoredMessage{Partition: 3, Sequence: 42, Key: []byte("key"), Value: []byte("v\x00\xff"), ProducerID: 9, ProducerSeq: 8}}
	for _, c := range []struct{ format, want string }{
		{"value", "v\x00\xff\n"},
		{"%v", "v\x00\xff"},
		{`%p %s %k=%v\n`, "3 42 key=v\x00\xff\n"},
		{`%n/%a/%K/%V/%i/%q`, "t/2/3/3/9/8"},
		{`%t %T`, "2026-02-03T04:05:06.007Z 1770091506007"},
		{`100%%\t\r\0\\`, "100%\t\r\x00\\"},
		{`\n`, "\n"},
	} {
		f, err := parseFormat(c.format, false)
		if err != nil {
			t.Errorf("%s: %v", c.format, err)
			continue
		}
		if got := string(f([]byte("> "), m)); got != "> "+c.want {
			t.Errorf("%s prints %q, want %q", c.format, got, c.want)
		}
	}
}

func TestFormat_Properties(t *testing.T) {
	m := &received{StoredMessage: client.StoredMessage{Properties: client.Properties{
		Tag: "paid", ID: "id-1", Headers: []client.Header{
			{Name: "trace-id", Value: []byte("old")}, {Name: "null"}, {Name: "empty", Value: []byte{}},
			{Name: "trace-id", Value: []byte("\x1bnew")},
		},
	}}}
	for _, c := range []struct {
		format   string
		terminal bool
		want     string
	}{
		{"%h", false, "trace-id=old,null,empty=,trace-id=\x1bnew"},
		{"<%{trace-id}><%{null}><%{missing}>{}", false, "<\x1bnew><><>{}"},
		{"%{trace-id}", true, `\x1bnew`},
		{"%g %I", false, "paid id-1"},
	} {
		f, err := parseFormat(c.format, c.terminal)
		if err != nil {
			t.Fatalf("%s: %v", c.format, err)
		}
		if got := string(f(nil, m)); got != c.want {
			t.Errorf("%s prints %q, want %q", c.format, got, c.want)
		}
	}
	for _, format := range []string{"%{", "%{}", "%{name", `\{name}`} {
		if _, err := parseFormat(format, false); err == nil {
			t.Errorf("%s was accepted", format)
		}
	}
}

func TestFormat_JSONKeepsEveryByte(t *testing.T) {
	f, err := parseFormat("json", false)
	if err != nil {
		t.Fatal(err)
	}
	line := f(nil, &received{Topic: "t", StoredMessage: client.StoredMessage{Partition: 1, Sequence: 2, Key: []byte("k"), Value: []byte{0xff, 0}}})
	var j map[string]any
	if err := json.Unmarshal(line, &j); err != nil {
		t.Fatal(err)
	}
	if j["key"] != "k" || j["value_base64"] != base64.StdEncoding.EncodeToString([]byte{0xff, 0}) || j["value"] != nil || j["sequence"] != 2.0 {
		t.Errorf("%s", line)
	}
}

func TestFormat_ValueAllocatesNothing(t *testing.T) {
	f, err := parseFormat(`%p %s %k=%v\n`, false)
	if err != nil {
		t.Fatal(err)
	}
	m := &received{StoredMessage: client.StoredMessage{Key: []byte("key"), Value: []byte("value")}}
	line := make([]byte, 0, 100)
	if n := testing.AllocsPerRun(100, func() { line = f(line[:0], m) }); n != 0 {
		t.Errorf("%v allocations per message", n)
	}
}

// The JSON form restores any key and value, even as printed to a terminal, and no control character reaches a terminal.
func FuzzMessageJSON(f *testing.F) {
	f.Add([]byte("\x1b]0;\a\u009b\x7f\uFFFD\\ud800"), []byte("\xff\x00\r"))
	f.Add([]byte(nil), []byte(`{"value":"x"}`))
	f.Fuzz(func(t *testing.T, key, value []byte) {
		_, _ = msgjson.Decode(value) // must not panic
		for _, terminal := range []bool{false, true} {
			line := formatter(formatJSON).escapedIf(terminal)(nil, &received{StoredMessage: client.StoredMessage{Key: key, Value: value}})
			if r, err := msgjson.Decode(line); err != nil || !bytes.Equal(r.Key, key) || !bytes.Equal(r.Value, value) {
				t.Fatalf("%s decodes as %q, %q, %v", line, r.Key, r.Value, err)
			}
		}
		shown := cli.AppendEscaped(nil, value)
		if !utf8.Valid(shown) || bytes.ContainsFunc(shown, func(r rune) bool { return unicode.IsControl(r) && r != '\t' && r != '\n' }) {
			t.Fatalf("a terminal gets %q", shown)
		}
	})
}
