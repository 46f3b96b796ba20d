package contexts

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const sample = `{"current": "a",
"contexts": [{"name": "a", "server": "one"}]}`

func TestLoad(t *testing.T) {
	path := filepath.Join(t.TempDir(), "contexts.json")
	for text, problem := range map[string]string{
		sample: "",
		"\ufeff" + strings.ReplaceAll(sample, "\n", "\r\n"):                   "",
		"\xff\xfe" + strings.Join(strings.Split(sample, ""), "\x00") + "\x00": "",
		sample + sample:                   "line 2: unexpected text",
		sample[:20]:                       "incomplete",
		"{\n\"current\": \"a\",}":         "line 2: invalid JSON",
		`[]`:                              "expected a JSON object",
		`{"contexts": [{"token": "x"}]}`:  `unknown field "token"`,
		`{"contexts": [{"tls": "yes"}]}`:  "cannot be a JSON string",
		`{"contexts": [{"name": "a"}]}`:   "has no server",
		`{"contexts": [{"name": "a b"}]}`: "is invalid",
		`{"contexts": [{"name": "a", "server": "x"}, {"name": "a", "server": "y"}]}`: "defined twice",
	} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		f, err := Load(path)
		if (problem == "" && (err != nil || f.Find(f.Current).Server != "one")) || (problem != "" && (err == nil || !strings.Contains(err.Error(), problem))) {
			t.Errorf("%q: %+v, %v; want %q", text, f, err, problem)
		}
	}
}

func TestContext_NamesOnlyItsOwnAddresses(t *testing.T) {
	c := Context{Server: "one, Two:9000", Admin: "https://one"}
	for list, want := range map[string]bool{"one:7188": true, "two:9000,ONE": true, "two": false, "one,three": false, "one:1": false, "": false} {
		if c.NamesServers(list) != want {
			t.Errorf("servers %q: want %v", list, want)
		}
	}
	for list, want := range map[string]bool{"https://one:7190/": true, "one": false, "http://one": false, "https://two": false, "": false} {
		if c.NamesAdmins(list, "7190") != want {
			t.Errorf("admin %q: want %v", list, want)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add([]byte(sample))
	f.Fuzz(func(t *testing.T, text []byte) {
		if file, err := parse(text); err == nil {
			for _, c := range file.Contexts {
				if *file.Find(c.Name) != c {
					t.Errorf("%q does not identify its context", c.Name)
				}
			}
		}
	})
}
