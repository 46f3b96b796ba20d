package upgrade

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

const module = "github.com/mortarmq/mortarmq"

func needAPIDiff(t *testing.T) string {
	apidiff := os.Getenv("MORTARMQ_APIDIFF")
	if apidiff == "" {
		t.Skip("MORTARMQ_APIDIFF is not set; `make upgrade` installs apidiff and sets it")
	}
	return apidiff
}

func TestGoAPI_KeepsWhatUsersWereShown(t *testing.T) {
	t.Parallel()
	apidiff := needAPIDiff(t)
	for _, release := range supported {
		t.Run(release.name, func(t *testing.T) {
			needSource(t, release)
			facts := releasedFacts(t, release)
			dir, err := release.product(filepath.Base(apidiff), func(out string) error {
				_, err := tool(release.source, apidiff, "-m", "-w", filepath.Join(out, "api"), module)
				return err
			})
			check(t, err)
			shown, err := findShownNames(os.DirFS(release.source), facts)
			check(t, err)
			for _, change := range incompatibleChanges(t, root, filepath.Join(dir, "api"), facts) {
				if shown.areTouchedBy(change) {
					release.reportBreak(t, "incompatible change "+change)
				}
			}
		})
	}
}

// incompatibleChanges compares the module in dir with an earlier one, given as apidiff's export file and as facts.
func incompatibleChanges(t *testing.T, dir, export string, released map[string][]string) []string {
	current, err := loadAPI(dir)
	check(t, err)
	// apidiff skips internal packages, and exits with 0 whatever it finds.
	report, err := tool(dir, needAPIDiff(t), "-m", "-incompatible", export, module)
	check(t, err)
	var broken []string
	for change := range strings.Lines(report) {
		// Commands cannot be imported.
		if name, _, _ := strings.Cut(change, ":"); !strings.Contains(name, "/cmd/") {
			broken = append(broken, current.recheck(strings.TrimSpace(change), released)...)
		}
	}
	slices.Sort(broken)
	return slices.Compact(broken)
}

// releasedFacts returns the facts of the release's publicAPI.
func releasedFacts(t *testing.T, release *version) (facts map[string][]string) {
	source, err := os.ReadFile("api_moved_test.go") // the cache depends on how facts are spelled
	check(t, err)
	dir, err := release.product(string(source), func(out string) error {
		api, err := loadAPI(release.source)
		if err != nil {
			return err
		}
		b, err := json.Marshal(api.facts)
		if err != nil {
			return err
		}
		return os.WriteFile(filepath.Join(out, "facts.json"), b, 0o600)
	})
	check(t, err)
	b, err := os.ReadFile(filepath.Join(dir, "facts.json"))
	check(t, err)
	check(t, json.Unmarshal(b, &facts))
	return facts
}

func TestGoAPI_FindsBreaksInMovedTypes(t *testing.T) {
	t.Parallel()
	// Each type moves behind an alias. All but Same change on the way.
	moves := map[string][2]string{
		"Same":       {"int; func (Same) M(a int) {}", "int; func (Same) M(b int) {}; func (Same) N() {}"},
		"Width":      {"uint32", "uint64"},
		"FieldGone":  {"struct{ A, B int }", "struct{ A int }"},
		"FieldType":  {"struct{ A Same }", "struct{ A int }"},
		"Comparable": {"struct{ A int }", "struct{ A int; b []int }"},
		"MethodGone": {"int; func (*MethodGone) M() {}", "int"},
		"Signature":  {"int; func (Signature) M(...int) {}", "int; func (Signature) M([]int) {}"},
		"Receiver":   {"int; func (Receiver) M() {}", "int; func (*Receiver) M() {}"},
		"Interface":  {"interface{ M() }", "interface{ M(); N() }"},
	}
	before := "package p; const Value Same = 1; func Kept(Same) {}; func Func(Same) {}\n"
	after := `package p; import "` + module + `/p/internal/q"; const Value Same = 2; func Kept(Same) {}; func Func(*Same) {}` + "\n"
	internal, want := "package q\n", []string{"Func", "Value"}
	for name, m := range moves {
		before += "type " + name + " " + m[0] + "\n"
		internal += "type " + name + " " + m[1] + "\n"
		after += "type " + name + " = q." + name + "\n"
		if name != "Same" {
			want = append(want, name)
		}
	}
	// Internal types without an alias are renamed, and one of them loses a field.
	internal += "type Old struct{ A, B int }; type New struct{ A, B int }; type Short struct{ A int }\n"
	before = strings.Replace(before, ";", `; import "`+module+`/p/internal/q"; var Renamed, Shortened []q.Old;`, 1)
	after += "var Renamed []q.New; var Shortened []q.Short\n"
	want = append(want, "Shortened")
	write := func(source string) string {
		dir := t.TempDir()
		check(t, os.CopyFS(dir, fstest.MapFS{
			"go.mod": {Data: []byte("module " + module + "\ngo 1.24\n")}, "p/p.go": {Data: []byte(source)}, "p/internal/q/q.go": {Data: []byte(internal)},
		}))
		return dir
	}
	old := write(before)
	_, err := tool(old, needAPIDiff(t), "-m", "-w", "api", module)
	check(t, err)
	released, err := loadAPI(old)
	check(t, err)
	var got []string
	for _, change := range incompatibleChanges(t, write(after), filepath.Join(old, "api"), released.facts) {
		name, _, _ := strings.Cut(strings.TrimPrefix(change, "- ./p."), ":")
		got = append(got, name)
	}
	slices.Sort(want)
	if got = slices.Compact(got); !slices.Equal(got, want) {
		t.Errorf("reported %v, want %v", got, want)
	}
}
