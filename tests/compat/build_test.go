package compat

import (
	"bytes"
	"crypto/sha256"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness"
)

const releaseCommit = "009a351e1f996e103895dd90eda58b42b26aa4ff"

const noHistory = `compat: NOT CHECKED, because this tree's git history does not contain release %.7s:
  - the Go API, flags, settings, routes, metrics, CLI output and exit codes
  - opening the release's data, rollback and finalize
  - mixed client and broker versions, and rolling upgrades
Use a full clone, or run "git fetch --unshallow".
`

// A version is the set of programs built from one source tree.
type version struct {
	name                              string
	mortard, mortarmq, load, jsClient string
}

var (
	root             string
	release, current *version // nil without the release's history
)

const loadPackage = "./tests/compat/testdata/load"

//go:embed testdata/load/main.go
var loadSource []byte

func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "mortarmq-compat-")
	if err == nil {
		err = buildVersions(dir)
	}
	code := 1
	if err == nil {
		code = m.Run()
	} else {
		fmt.Fprintln(os.Stderr, "compat:", err)
	}
	os.RemoveAll(dir)
	os.Exit(code)
}

// needRelease skips the test if the release is unavailable, and otherwise marks it as parallel.
func needRelease(t *testing.T) {
	t.Helper()
	if release == nil {
		t.Skip("the release is not in this tree's git history")
	}
	t.Parallel()
}

func buildVersions(dir string) (err error) {
	// The developer's own settings must not point a command at a real broker.
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "MORTAR_") {
			os.Unsetenv(name)
		}
	}
	if root, err = harness.RepoRoot(); err != nil {
		return err
	}
	if _, err := tool(root, "git", "cat-file", "-e", releaseCommit); err != nil {
		fmt.Printf(noHistory+"(%v)\n", releaseCommit, err)
		return nil
	}
	released, err := fromRelease(string(loadSource), func(src, out string) error {
		pkg := filepath.Join(src, loadPackage)
		if err := errors.Join(os.MkdirAll(pkg, 0o750), os.WriteFile(filepath.Join(pkg, "main.go"), loadSource, 0o600)); err != nil {
			return err
		}
		return compile(src, out)
	})
	if err != nil {
		return fmt.Errorf("building the release: %w", err)
	}
	release, current = versionIn("release", released), versionIn("current", dir)
	return compile(root, dir)
}

func versionIn(name, dir string) *version {
	return &version{name: name, mortard: dir + "/mortard", mortarmq: dir + "/mortarmq", load: dir + "/load", jsClient: dir + "/client.mjs"}
}

func compile(src, out string) error {
	if _, err := tool(src, "go", "build", "-buildvcs=false", "-o", out+"/", "./cmd/mortard", "./cmd/mortarmq", loadPackage); err != nil {
		return err
	}
	js, err := os.ReadFile(filepath.Join(src, "client/web/mortarmq.js"))
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(out, "client.mjs"), js, 0o600)
}

// fromRelease returns a directory under .bin with what build made from the release's source. It is cached by key, toolchain and build flags.
func fromRelease(key string, build func(src, out string) error) (string, error) {
	// An overlay changes only the working tree.
	flags := slices.DeleteFunc(strings.Fields(os.Getenv("GOFLAGS")), func(f string) bool { return strings.HasPrefix(f, "-overlay=") })
	sum := sha256.Sum256(fmt.Appendln(nil, key, runtime.Version(), runtime.GOARCH, flags))
	dir := filepath.Join(root, ".bin", fmt.Sprintf("release-%.7s-%x", releaseCommit, sum[:4]))
	if _, err := os.Stat(dir); err == nil {
		return dir, nil
	}
	if err := os.MkdirAll(filepath.Dir(dir), 0o750); err != nil {
		return "", err
	}
	src, err := os.MkdirTemp(filepath.Dir(dir), "building-")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(src)
	archive, out := filepath.Join(src, "release.tar"), filepath.Join(src, "out")
	if _, err := tool(root, "git", "archive", "-o", archive, releaseCommit); err != nil {
		return "", err
	}
	if _, err := tool(src, "tar", "-xf", archive); err != nil {
		return "", err
	}
	if err := os.Mkdir(out, 0o750); err != nil {
		return "", err
	}
	if err := build(src, out); err != nil {
		return "", err
	}
	// The rename keeps an interrupted build out of the cache. Losing to a concurrent run is harmless.
	if err := os.Rename(out, dir); err != nil && !errors.Is(err, os.ErrExist) {
		return "", err
	}
	return dir, nil
}

// tool runs a development tool in dir and returns its standard output.
func tool(dir, name string, args ...string) (string, error) {
	var stderr bytes.Buffer
	cmd := exec.Command(name, args...)
	cmd.Dir, cmd.Stderr = dir, &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", cmd, err, bytes.TrimSpace(stderr.Bytes()))
	}
	return string(out), nil
}
