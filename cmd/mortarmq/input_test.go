package main

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/internal/testkit/fixture"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// says checks the exit code and that standard error contains text. With an empty text it must be empty.
func (r result) says(t *testing.T, code int, text string) {
	t.Helper()
	if r.code != code || !strings.Contains(r.stderr, text) || (text == "" && r.stderr != "") {
		t.Errorf("exit code %d, want %d; errors %q, want %q", r.code, code, r.stderr, text)
	}
}

// utf16File encodes s as Windows PowerShell saves it.
func utf16File(s string) string {
	b := []byte{0xff, 0xfe}
	for _, unit := range utf16.Encode([]rune(s)) {
		b = append(b, byte(unit), byte(unit>>8))
	}
	return string(b)
}

func TestPub_ReadsFilesAsPeopleSaveThem(t *testing.T) {
	for _, c := range []struct{ name, flags, input, want, warning string }{
		{"keyed BOM", "--key-separator :", "\uFEFFk:1\r\nk:2\r\n", "k=1|k=2|", ""},
		{"keyed UTF-16", "--key-separator :", utf16File("k:ü\r\n"), "k=ü|", ""},
		{"keyed blank lines", "--key-separator :", "k:1\n\n \r\nk:2\n", "k=1|k=2|", ""},
		{"keyed CRLF", "--key-separator :", "k:1\r\n", "k=1\r|", "--text"},
		{"keyed binary", "--key-separator : --text=false", "\xff\xfe:\x80\r\n", "\xff\xfe=\x80\r|", ""},
		{"tab", `--key-separator \t`, "k\t1\nk\\t2\n", "k=1|k=2|", ""},
		{"tab and literal", `--key-separator \t`, "k\t1\\t2\n", "k\t1=2|", "real tab"},
		{"plain BOM", "", "\uFEFFa\n\n", "=\uFEFFa|=|", "byte order mark"},
		{"plain UTF-16", "", utf16File("a"), "=\xff\xfea\x00|", "UTF-16"},
		{"plain CRLF", "", "a\nb\r\nc\r\n", "=a|=b\r|=c\r|", "line 2 ends with a carriage return"},
		{"plain CR", "", "a\rb\r", "=a\rb\r|", "CR line endings"},
		{"silenced", "--text=false", "\uFEFFa\r\n", "=\uFEFFa\r|", ""},
		{"text", "--text", utf16File("a \r\n\r\n😀"), "=a |=😀|", ""},
		{"JSON", "--format JSON", utf16File(`{"partition":7,"key":"a\tb","value":"1\n"}` + "\r\n\r\n" + `{"key_base64":"/w==","value":""}`), "a\tb=1\n|\xff=|", ""},
		{"JSON array", "--format json", "[\n {\"key\": 7,\n  \"value\": {\"a\": 1}},\n {\"value\": 2}\n]\n", `7={"a":1}|=2|`, ""},
		{"JSON cancelled", "--format json", `{"value":"x","cancelled":true}{"value":"y"}`, "=y|", "line 1 is left out"},
		{"quoted keys", "--key-separator ,", "a,1\n\"b, c\",2\n\"d\",3\n", `a=1|"b= c",2|"d"=3|`, "line 2 has the key"},
		{"quoted value", "--key-separator ,", "a,\"1,300\"\n", `a="1,300"|`, "quotes are part of the value"},
		{"spaces", "--key-separator :", "a: 1\nb :2\n", "a= 1|b =2|", "spaces are part"},
		{"title and empty row", "--key-separator ;", "sep=;\na;1\n;\n", "sep==|a=1|=|", "a title or an empty row"},
		{"trailing separator", `--key-separator \t`, "a\t1\t\n", "a=1\t|", "separator at the end"},
		{"quotes silenced", "--key-separator , --text=false", "\"a\",1\n", `"a"=1|`, ""},
		{"JSON with CR", "--format json", `{"value":1}` + "\r" + `{"value":2}`, "=1|=2|", ""},
		{"JSON escapes", "--format json", `{"value":"\ufffd\ud83d\ude00\\ud800"}`, "=\uFFFD😀\\ud800|", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			startBroker(t, 1)
			r := mortarmq(t, c.input, strings.Fields("pub t --json "+c.flags)...)
			r.says(t, exit.OK, c.warning)
			n := uint64(strings.Count(c.want, "|"))
			if pubRowOf(t, r).Acknowledged != n || strings.Count(r.stderr, "\n") > 1 {
				t.Fatalf("%+v, want %d messages and at most one warning", r, n)
			}
			mortarmq(t, "", "sub", "t", "--group", "g", "--count", fmt.Sprint(n), "--format", "%k=%v|").want(t, exit.OK, c.want)
		})
	}
}

func TestPub_TextThatCannotBeDecodedIsRefused(t *testing.T) {
	startBroker(t, 1)
	for _, input := range []string{"caf\xe9\n", utf16File("a")[2:], utf16File("a") + "\x3d\xd8"} {
		mortarmq(t, input, "pub", "t", "--text").says(t, exit.Usage, "line 1: not valid UTF-8 or UTF-16 text")
	}
}

func TestPub_BadJSONNamesTheLineAndTheCause(t *testing.T) {
	startBroker(t, 1)
	for line, cause := range map[string]string{
		`{`: "expected one JSON object", `[1]`: "expected one JSON object", `{"id":1}`: `the object has no "value"`,
		`{"value":"","headers":7}`: `"headers" is 7`, `{"value":"","headers":[{"a":"b"}]}`: `header 1 has no "name"`,
		`{"value":"","tag":{}}`: `"tag" is {}`, `{"value":"","value_base64":""}`: "the object has both",
		`{"value_base64":"!"}`: `"value_base64": illegal`, `{"value":"\udc80"}`: "a string is not valid Unicode",
		"{\"value\":\"\xe9\"}":      "not valid UTF-8",
		`{"value":"x","kye":"k"}`:   `the field "kye" is unknown: did you mean "key"?`,
		`{"value":"x","delayMs":5}`: `the field "delayMs" is unknown: to delay a message, give it "delay_ms"`,
	} {
		mortarmq(t, "\n"+line, "pub", "t", "--format", "json").says(t, exit.Usage, "line 2: "+cause)
	}
}

func TestToken_UntidyFilesGiveTheSameTokenEverywhere(t *testing.T) {
	create := func(accepted, file string) result {
		return mortarmq(t, "", "topics", "create", "t", "--server", startTopicBroker(t, accepted).addr, "--token-file", file)
	}
	digest := mortarmq(t, "", "hash-token", "secret").stdout
	for _, content := range []string{"secret", "\uFEFFsecret\n", "secret\n# team a\n", "\n# team a\nsecret\n", " secret \r\n", utf16File("secret\r\n")} {
		create("secret", fixture.File(t, "token", content)).says(t, exit.OK, "")
		mortarmq(t, content, "hash-token").want(t, exit.OK, digest)
	}
	create("\x80\x00\xff", fixture.File(t, "token", "\x80\x00\xff\n")).says(t, exit.OK, "")
	create("secret", fixture.File(t, "token", utf16File("secret")+"x")).says(t, exit.Usage, "save it as UTF-8")
	create("secret", fixture.File(t, "token", "")).says(t, exit.Refused, "is empty")
	file := fixture.File(t, "token", "old\nsecret\n")
	create("secret", file).says(t, exit.Refused, "must have one line")
	if err := os.Truncate(file, 3<<30); err != nil {
		t.Fatal(err)
	}
	create("secret", file).says(t, exit.Usage, "the limit is 1 MiB")
	mortarmq(t, "", "pub", "t", "x", "--server", harness.LastingAddr(), "--tls-ca", file).says(t, exit.Usage, "the limit is 16 MiB")
}
