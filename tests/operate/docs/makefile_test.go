package docs

import (
	"io/fs"
	"path"
	"regexp"
	"strings"
	"testing"
)

// go test passes when -run matches nothing, so a test that is renamed or moved would leave a target without effect.
func TestMakefile_SelectsTestsThatExist(t *testing.T) {
	count := func(dirs, pattern string) (n int) {
		names, _ := fs.Glob(repo, path.Join(dirs, "*_test.go"))
		declared := regexp.MustCompile(`\nfunc ` + pattern)
		for _, name := range names {
			source, _ := fs.ReadFile(repo, name)
			n += len(declared.FindAll(source, -1))
		}
		return n
	}
	sources := readFiles(t, ".", func(name string) bool { return strings.HasSuffix(name, "_test.go") })
	countAnywhere := func(test string) (n int) {
		for _, source := range sources {
			n += strings.Count(source, "\nfunc "+test+"(")
		}
		return n
	}
	read := func(file string) string {
		text, err := fs.ReadFile(repo, file)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}

	for _, list := range []string{"tests/race.txt", "tests/bulk.txt", "tests/heavy.txt", "tests/skips.txt"} {
		for line := range strings.Lines(read(list)) {
			if fields := strings.Fields(line); len(fields) > 1 && !strings.HasPrefix(line, "#") {
				dir, name := fields[0], fields[1]
				// Other targets skip these names in every package.
				if count(dir, name+`\(`) != 1 || countAnywhere(name) != 1 {
					t.Errorf("%s: %s must exist in %s and in no other package", list, name, dir)
				}
			}
		}
	}
	makefiles := read("Makefile") + read(".ci/stages.mk")
	runs := regexp.MustCompile(`-run '?\^?(\w+)'? (\./[\w/]+)\s`).FindAllStringSubmatch(makefiles, -1)
	if len(runs) < 5 {
		t.Errorf("found only %d uses of -run in the Makefile", len(runs))
	}
	for _, m := range runs {
		if name := `\w*` + m[1]; count(m[2], name)+count("tests/ports/kafka/"+m[2], name) == 0 {
			t.Errorf("Makefile: no test in %s matches %s", m[2], m[1])
		}
	}
}
