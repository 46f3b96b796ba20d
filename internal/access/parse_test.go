package access

import (
	"crypto/sha256"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/mortarmq/mortarmq/internal/testkit/fixture"
)

func digestOf(token string) string { return fmt.Sprintf(`"%x"`, sha256.Sum256([]byte(token))) }

// entry returns a user whose token is its name.
func entry(name, more string) string {
	if more != "" {
		more = ", " + more
	}
	return fmt.Sprintf(`{"name": %q, "token_digests": [%s]%s}`, name, digestOf(name), more)
}

// file has its first user on line 2.
func file(users ...string) string { return "{\"users\": [\n" + strings.Join(users, ",\n") + "\n]}\n" }

func TestLoad_ReadsTheFileAsEditorsSaveIt(t *testing.T) {
	text := file(entry("zoë", `"description": "x", "publish": ["café.*"], "consume": ["$dlq.*"], "admin": [], "publish_bytes_per_second": 1e6`),
		entry("b", `"groups": []`))
	want := &Rules{Users: []*User{
		{Name: "zoë", TokenDigests: []Digest{sha256.Sum256([]byte("zoë"))}, Publish: Patterns{"café.*"}, Consume: Patterns{"$dlq.*"}, Groups: Patterns{"zoë*"}, ownGroupsOnly: true, PublishRate: 1e6},
		{Name: "b", TokenDigests: []Digest{sha256.Sum256([]byte("b"))}},
	}}
	var wide []byte
	for _, unit := range utf16.Encode([]rune("\uFEFF" + text)) {
		wide = append(wide, byte(unit), byte(unit>>8))
	}
	for name, content := range map[string]string{
		"plain": text, "BOM and CRLF": "\uFEFF" + strings.ReplaceAll(text, "\n", "\r\n"), "UTF-16": string(wide),
		"digest in upper case": strings.Replace(text, digestOf("b"), strings.ToUpper(digestOf("b")), 1),
	} {
		path := fixture.File(t, "users.json", content)
		if got, err := Load(path); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %+v, %v", name, got, err)
		}
	}
}

var badFiles = map[string]string{
	"":                         "line 1: the file is empty",
	"[]":                       "line 1: the file must be an object",
	"{}":                       `line 1: the file has no "users"`,
	`{"users": null}`:          `"users" must be a list`,
	"{\"users\": [\n{":         "line 2: invalid JSON: the file ends too early",
	"{\"users\": []}\n{}":      "line 2: invalid JSON: remove the text after",
	"{\n// x\n\"users\": []}":  "line 2: invalid JSON: comments are not allowed",
	"{\"users\": [],\n}":       "line 2: invalid JSON: remove the comma",
	"{“users”: []}":            "use straight double quotes",
	"{\n\"users\": [\"\xe9\"]": "line 2: the text is not valid UTF-8",

	file(`{"name": "a"}`):                                `line 2: a user has no "token_digests"`,
	file(`{"name": "a", "token_digests": ["hunter2"]}`):  "line 2: a token digest must be a SHA-256",
	file(`{"name": "a", "token_digests": "hunter2"}`):    "must be a list",
	file(`{"name": "a", "token": "hunter2"}`):            `unknown key "token"`,
	file(entry("", "")):                                  "digest of an empty token",
	file(entry("(anonymous)", "")):                       "invalid user name",
	file(entry("a", ""), entry("a", "")):                 `line 3: user "a" appears twice`,
	file(entry("a", `"Publish": []`)):                    `unknown key "Publish"`,
	file(entry("a", `"admin": [], "admin": ["*"]`)):      `"admin" appears twice`,
	file(entry("a", `"groups": null`)):                   `"groups" must be a list`,
	file(entry("a", `"admin": [null]`)):                  "a pattern must be a string",
	file(entry("a", `"publish": [""]`)):                  "matches no valid name",
	file(entry("a", `"publish": ["a, b"]`)):              "matches no valid name",
	file(entry("a", "\"publish\": [\"a\",\n\"a.>\"]")):   `line 3: pattern "a.>" in "publish": the only wildcard is *`,
	file(entry("a", `"publish": ["$dlq.a"]`)):            `belong only in "consume" and "admin"`,
	file(entry("a", `"consume": ["$TEAM.*"]`)):           "variables are not expanded",
	file(entry("a", `"publish_bytes_per_second": 0`)):    "leave it out for no quota",
	file(entry("a", `"consume_bytes_per_second": "1M"`)): "must be a whole number",
	file(entry("a", `"consume_bytes_per_second": 1.5`)):  "must be a whole number",

	file(entry("a", ""), `{"name": "b", "token_digests": [`+digestOf("a")+`]}`): `line 3: this token digest already belongs to user "a"`,
	file(entry("a", `"admin": [`+strings.Repeat(`"a",`, maxListLen)+`"a"]`)):    "more than 1000 entries",
	file(entry("a", `"admin": [`+strings.Repeat(`1,`, 2*maxProblems)+`1]`)):     "further problems are not shown",
	file(entry("a", `"admin": `+strings.Repeat("[", 20_000))):                   "invalid JSON",
}

func TestParse_SaysWhatIsWrongAndWhere(t *testing.T) {
	for text, want := range badFiles {
		rules, err := Parse([]byte(text))
		if rules != nil || err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%.200s\ngot %v\nwant %s", text, err, want)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add([]byte(file(entry("a", `"publish": ["a.*"], "groups": ["g"], "publish_bytes_per_second": 5`))))
	for text := range badFiles {
		if len(text) < 500 {
			f.Add([]byte(text))
		}
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		rules, err := Parse(text)
		if (rules == nil) == (err == nil) {
			t.Fatalf("got %v, %v", rules, err)
		}
		if err != nil {
			if lines := strings.Count(err.Error(), "\n"); lines > maxProblems {
				t.Fatalf("%d lines of errors", lines)
			}
			return
		}
		for _, u := range rules.Users {
			if !validUserName(u.Name) || u.PublishRate < 0 || u.ConsumeRate < 0 {
				t.Fatalf("accepted %+v", u)
			}
		}
	})
}

func TestValidUserName_CountsCharacters(t *testing.T) {
	for length, want := range map[int]bool{0: false, 1: true, 64: true, 65: false} {
		if got := validUserName(strings.Repeat("é", length)); got != want {
			t.Errorf("%d characters: got %t", length, got)
		}
	}
}
