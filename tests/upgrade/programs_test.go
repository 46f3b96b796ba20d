package upgrade

import (
	"bytes"
	"crypto/sha256"
	"embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/fixture"
	"github.com/mortarmq/mortarmq/tests/harness"
)

//go:embed testdata/*/main.go
var clientPrograms embed.FS

// CI runs this test alone and early, so that the other tests find the programs that they need built.
func TestReleases_Build(t *testing.T) {
	t.Parallel()
	for _, release := range slices.Backward(samples()) {
		t.Run(release.name, func(t *testing.T) {
			release.skipIfMissing(t)
			release.needPrograms(t)
			execute(t, nil, "", release.mortard, "--version").output(t)
			release.clientProgram(t, "consumer")
			if slices.Contains(supported, release) {
				release.mortarctl(t)
				release.clientProgram(t, "load")
				release.clientProgram(t, "worker")
			}
		})
	}
}

// needPrograms builds the broker and the command line, which nearly every test needs.
func (v *version) needPrograms(t *testing.T) {
	t.Helper()
	v.skipIfMissing(t)
	v.built.Do(func() {
		var dir string
		dir, v.buildErr = v.buildCommands("mortard", "mortarmq")
		v.mortard, v.mortarmq = filepath.Join(dir, "mortard"), filepath.Join(dir, "mortarmq")
	})
	if v.buildErr != nil {
		t.Fatalf("building %s: %v", v.name, v.buildErr)
	}
}

// mortarctl returns the path of the controller, which it builds on first use.
func (v *version) mortarctl(t *testing.T) string {
	t.Helper()
	dir, err := v.buildCommands("mortarctl")
	check(t, err)
	return filepath.Join(dir, "mortarctl")
}

// clientProgram returns the path of a program in testdata, which it builds with v's Go client on first use.
func (v *version) clientProgram(t *testing.T, name string) string {
	t.Helper()
	source, err := clientPrograms.ReadFile("testdata/" + name + "/main.go")
	check(t, err)
	pkg := "./tests/upgrade/testdata/" + name
	dir, err := v.build(string(source), func(out string) error {
		if v != current {
			dir := filepath.Join(v.source, pkg)
			if err := errors.Join(os.MkdirAll(dir, 0o750), os.WriteFile(dir+"/main.go", source, 0o600)); err != nil {
				return err
			}
		}
		return v.goBuild(out, pkg)
	})
	check(t, err)
	return filepath.Join(dir, name)
}

// jsClient returns the path of a copy of the JavaScript client, whose suffix makes Node.js load it as a module.
func (v *version) jsClient(t *testing.T) string {
	t.Helper()
	js, err := os.ReadFile(filepath.Join(v.source, "client/web/mortarmq.js"))
	check(t, err)
	return fixture.File(t, "client.mjs", js)
}

// buildCommands returns a directory that has these programs of cmd.
func (v *version) buildCommands(names ...string) (string, error) {
	if dir := os.Getenv(harness.BinariesVariable); v == current && dir != "" {
		return dir, nil
	}
	var packages []string
	for _, name := range names {
		packages = append(packages, "./cmd/"+name)
	}
	return v.build(fmt.Sprint(packages), func(out string) error { return v.goBuild(out, packages...) })
}

// build returns a directory with the programs that compile made. Those of the working tree last only for this run.
func (v *version) build(key string, compile func(out string) error) (string, error) {
	if v == current {
		return cached(filepath.Join(scratch, fmt.Sprintf("%x", sha256.Sum256([]byte(key)))), compile)
	}
	return v.product(fmt.Sprint(key, v.buildFlags()), compile)
}

func (v *version) goBuild(out string, packages ...string) error {
	_, err := tool(v.source, "go", slices.Concat([]string{"build", "-o", out + "/"}, v.buildFlags(), packages)...)
	return err
}

// buildFlags returns the flags that are added to GOFLAGS. They leave the standard library and the dependencies alone,
// so that all versions share those in Go's build cache.
func (v *version) buildFlags() []string {
	// This replaces the linker flags of GOFLAGS. Stack traces need neither the symbol table nor DWARF.
	flags := []string{"-buildvcs=false", "-ldflags=-checklinkname=0 -s -w"}
	// Compiling without inlining is faster. But with the working tree's flags, the newest release shares its unchanged
	// packages with that tree, and all its packages with the comparison of the Go API.
	if v != current && v != newest {
		flags = append(flags, "-gcflags="+module+"/...=-l -dwarf=false")
	}
	return flags
}

// product returns a directory with what build made from a release. It is cached by key, toolchain and build flags.
func (v *version) product(key string, build func(out string) error) (string, error) {
	// An overlay changes only the working tree.
	isOverlay := func(flag string) bool { return strings.HasPrefix(flag, "-overlay=") }
	flags := slices.DeleteFunc(strings.Fields(os.Getenv("GOFLAGS")), isOverlay)
	sum := sha256.Sum256(fmt.Appendln(nil, key, runtime.Version(), runtime.GOARCH, flags))
	return cached(filepath.Join(root, ".bin", fmt.Sprintf("release-%s-%x", v.name, sum[:4])), build)
}

// cached returns dir, which fill fills if it does not exist yet. Concurrent calls and runs wait for the one that fills
// it.
func cached(dir string, fill func(out string) error) (string, error) {
	if err := os.MkdirAll(filepath.Dir(dir), 0o750); err != nil {
		return "", err
	}
	lock, err := os.Create(dir + ".lock")
	if err != nil {
		return "", err
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return "", err
	}
	if _, err := os.Stat(dir); err == nil {
		return dir, nil
	}
	out, err := os.MkdirTemp(filepath.Dir(dir), "building-")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(out)
	if err := fill(out); err != nil {
		return "", err
	}
	// The rename keeps an interrupted build out of the cache.
	return dir, os.Rename(out, dir)
}

// tool runs a development tool in dir and returns its standard output.
func tool(dir, name string, args ...string) (string, error) {
	var stderr bytes.Buffer
	cmd := exec.Command(name, args...)
	cmd.Dir, cmd.Stderr, cmd.Env = dir, &stderr, append(os.Environ(), "GOGC=400") // the compiler runs faster
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", cmd, err, bytes.TrimSpace(stderr.Bytes()))
	}
	return string(out), nil
}
