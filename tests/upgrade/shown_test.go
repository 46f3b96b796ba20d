package upgrade

import (
	"io/fs"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// shownNames is the part of a release's Go API that its users were shown. Names are spelled as in publicAPI.facts.
type shownNames map[string]bool

var (
	// mention matches a name as docs and programs write it, as in protocol.CodeBackpressure.
	mention = regexp.MustCompile(`\b[a-z]\w*\.[A-Z]\w*`)
	// docLink matches a link in a doc comment.
	docLink = regexp.MustCompile(`\[\*?(` + mention.String() + `)`)
	// typeInFact captures the package and the name of one of the module's types.
	typeInFact = regexp.MustCompile(regexp.QuoteMeta(module) + `(/[\w/]+\.\w+)`)
	// changedName captures the package and the top-level name in a line of apidiff's report.
	changedName = regexp.MustCompile(`^- (\./[\w/]+)\.(?:\(\*)?(\w+)`)
)

// findShownNames returns the client packages, for which the manual refers to `go doc`, and the other names that user
// docs mention. It adds the types that their declarations use, and the constants of those types.
//
// Test support is left out. Only the tests of examples use it; see TestGoAPI_CompilesTheReleasesExamples.
func findShownNames(source fs.FS, facts map[string][]string) (shownNames, error) {
	mentioned, err := findMentions(source)
	if err != nil {
		return nil, err
	}
	shown := shownNames{}
	for name := range facts {
		if isClientPath(name) {
			shown.add(name, facts)
			delete(mentioned, path.Base(name)) // in the docs, client.X does not mean net/native
		}
	}
	for name := range facts {
		if mentioned[path.Base(name)] && !strings.HasPrefix(name, "./tests/") {
			shown.add(name, facts)
		}
	}
	return shown, nil
}

func isClientPath(name string) bool {
	name = strings.TrimPrefix(name, "./")
	return strings.HasPrefix(name, "client.") || strings.HasPrefix(name, "client/")
}

func (s shownNames) add(name string, facts map[string][]string) {
	if s[name] {
		return
	}
	s[name] = true
	for _, m := range typeInFact.FindAllStringSubmatch(strings.Join(facts[name], "\n"), -1) {
		s.add("."+m[1], facts)
	}
	constant := "const " + module + name[1:] + " = "
	for other, list := range facts {
		if len(list) > 0 && strings.HasPrefix(list[0], constant) {
			s[other] = true
		}
	}
}

// findMentions returns the qualified names in a source tree's user docs.
func findMentions(source fs.FS) (map[string]bool, error) {
	mentioned := map[string]bool{}
	err := fs.WalkDir(source, ".", func(file string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		whole := isUserDoc(file)
		if !whole && !isClientSource(file) {
			return nil
		}
		text, err := fs.ReadFile(source, file)
		if whole {
			for _, name := range mention.FindAllString(string(text), -1) {
				mentioned[name] = true
			}
		}
		for _, m := range docLink.FindAllStringSubmatch(string(text), -1) {
			mentioned[m[1]] = true
		}
		return err
	})
	return mentioned, err
}

func isUserDoc(file string) bool {
	switch top, rest, _ := strings.Cut(file, "/"); top {
	case "README.md", "examples":
		return true
	case "docs":
		return !strings.HasPrefix(rest, "internals/")
	case "client":
		return strings.HasPrefix(path.Base(file), "example")
	}
	return false
}

func isClientSource(file string) bool {
	return isClientPath(file) && path.Ext(file) == ".go" && !strings.HasSuffix(file, "_test.go")
}

// areTouchedBy reports whether a line of apidiff's report concerns a shown name. A line of an unknown form does.
func (s shownNames) areTouchedBy(change string) bool {
	if m := changedName.FindStringSubmatch(change); m != nil {
		return s[m[1]+"."+m[2]]
	}
	if rest, ok := strings.CutPrefix(change, "- package "+module); ok {
		pkg, _, _ := strings.Cut(rest, ":")
		inPackage := func(name string) bool { return strings.HasPrefix(name, "."+pkg+".") }
		return slices.ContainsFunc(slices.Collect(maps.Keys(s)), inPackage)
	}
	return true
}

func TestGoAPI_OnlyShownNamesAreGuarded(t *testing.T) {
	shown, err := findShownNames(fstest.MapFS{
		"README.md":              {Data: []byte("Call client.Dial, and compare with `protocol.InReadme`.")},
		"docs/internals/time.md": {Data: []byte("wal.Store")},
		"examples/main.go":       {Data: []byte("harness.Start(protocol.InExample)")},
		"client/dial.go":         {Data: []byte("// See [protocol.Linked].\nvar _ protocol.Frame")},
	}, map[string][]string{
		"./client.Dial":         {"func() (" + module + "/protocol.Error)"},
		"./client/admin.New":    {"func()"},
		"./net/native.Dial":     {"func()"},
		"./protocol.Error":      {"field Code " + module + "/protocol.Code"},
		"./protocol.Code":       {"underlying uint16"},
		"./protocol.CodeFull":   {"const " + module + "/protocol.Code = 1"},
		"./protocol.InReadme":   {"var int"},
		"./protocol.InExample":  {"var int"},
		"./protocol.Linked":     {"var int"},
		"./protocol.Frame":      {"struct"},
		"./tests/harness.Start": {"func()"},
		"./wal.Store":           {"struct"},
	})
	check(t, err)
	for change, want := range map[string]bool{
		"- ./client/admin.New: removed":               true,
		"- ./protocol.(*Error).Unwrap: removed":       true,
		"- ./protocol.CodeFull: value changed":        true,
		"- ./protocol.InReadme: removed":              true,
		"- ./protocol.Linked: removed":                true,
		"- ./protocol.InExample: removed":             true,
		"- ./tests/harness.Start: removed":            false,
		"- package " + module + "/protocol: removed":  true,
		"a line that a newer apidiff may come to use": true,
		"- ./net/native.Dial: removed":                false,
		"- ./protocol.Frame.Op: removed":              false,
		"- ./wal.Store: removed":                      false,
		"- package " + module + "/wal: removed":       false,
	} {
		if got := shown.areTouchedBy(change); got != want {
			t.Errorf("%s: guarded = %t, want %t", change, got, want)
		}
	}
}
