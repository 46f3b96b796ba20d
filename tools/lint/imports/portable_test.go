package imports

import (
	"bytes"
	"encoding/json"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
)

// Checking types takes seconds, where a cross-build compiles the standard library again for each system.
func TestPortable_TheCLIAndClientTypeCheckOnMacOSAndWindows(t *testing.T) {
	if testsize.Short(t) {
		t.Skip("it checks the standard library twice")
	}
	for system, arch := range map[string]string{"darwin": "arm64", "windows": "amd64"} {
		t.Run(system, func(t *testing.T) {
			for _, err := range typeErrors(t, system, arch, module+"cmd/mortarmq", module+"client/...") {
				t.Error(err)
			}
		})
	}
}

// CI builds the programs only with the tag uring, but a plain go install must work too.
func TestPortable_TheProgramsTypeCheckWithoutIOUring(t *testing.T) {
	if testsize.Short(t) {
		t.Skip("it checks every dependency")
	}
	for _, err := range typeErrors(t, "linux", "amd64", module+"cmd/...", module+"bench/...", module+"tests/faults/sim/...") {
		t.Error(err)
	}
}

func TestPortable_LinuxOnlyCodeIsReported(t *testing.T) {
	if len(typeErrors(t, "darwin", "arm64", "./testdata/linuxonly")) != 1 {
		t.Error("want exactly one error, for the call that only Linux has")
	}
}

// typeErrors checks packages and their dependencies for a system, without build tags. It skips function bodies
// outside this module.
func typeErrors(t *testing.T, system, arch string, targets ...string) (errs []error) {
	t.Helper()
	env := []string{"GOOS=" + system, "GOARCH=" + arch, "CGO_ENABLED=0"}
	args := []string{"-deps", "-tags=", "-json=ImportPath,Dir,GoFiles,ImportMap"}
	out := goList(t, env, append(args, targets...)...)
	positions := token.NewFileSet()
	checked := map[string]*types.Package{"unsafe": types.Unsafe}
	for packages := json.NewDecoder(bytes.NewReader(out)); packages.More(); { // dependencies come first
		var p struct {
			pkg
			ImportMap map[string]string
		}
		if err := packages.Decode(&p); err != nil {
			t.Fatal(err)
		}
		if checked[p.ImportPath] != nil {
			continue
		}
		var files []*ast.File
		for _, name := range p.GoFiles {
			file, err := parser.ParseFile(positions, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			files = append(files, file)
		}
		config := types.Config{
			Importer:         checkedImporter{checked, p.ImportMap},
			Sizes:            types.SizesFor("gc", arch),
			IgnoreFuncBodies: !strings.HasPrefix(p.ImportPath, module),
			Error:            func(err error) { errs = append(errs, err) },
		}
		checked[p.ImportPath], _ = config.Check(p.ImportPath, positions, files, nil)
	}
	return errs
}

// checkedImporter resolves imports to packages that are already checked.
type checkedImporter struct {
	checked  map[string]*types.Package
	vendored map[string]string
}

func (i checkedImporter) Import(path string) (*types.Package, error) {
	if actual, ok := i.vendored[path]; ok {
		path = actual
	}
	return i.checked[path], nil
}
