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
	"sync"
	"syscall"
	"testing"

	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/internal/testcache"
)

// releases lists every release, oldest first. Add a row after each release. One with a new feature level also needs
// that level's entry in stateWriters, scripts, routes and httpScripts.
var releases = []*version{
	{name: "009a351", commit: "009a351e1f996e103895dd90eda58b42b26aa4ff", level: 1},
	{name: "9e03f8e", commit: "9e03f8e1e8b3ed4a62a7fe9659199b67050716d2", level: 2},
	{name: "29e8dd9", commit: "29e8dd95ec4eee9f5988a72694ec5a1bf99aeb96", level: 3},
	{name: "022c80a9", commit: "022c80a96d21960534829266135ae9067f8b5539", level: 4},
	{name: "33fe3a8a", commit: "33fe3a8a023f29d26e28e93d655199b38eb4e367", level: 5},
}

var (
	// oldest is the release that knows no feature levels and only version 1 of the protocol.
	oldest = releases[0]
	newest = releases[len(releases)-1]
	// current is the working tree.
	current = &version{name: "current", level: feature.Newest}
)

const noHistory = `compat: NOT CHECKED, because this tree's git history does not contain release %s:
  - the Go API, flags, settings, routes, metrics, CLI output and exit codes
  - opening the release's data, rollback and finalize
  - mixed client and broker versions, and rolling upgrades
Use a full clone, or run "git fetch --unshallow".
`

// A version is a source tree and the programs built from it.
type version struct {
	name, commit string
	// level is the highest feature level that it supports.
	level feature.Level
	// source is its root directory, or empty if git history lacks the commit.
	source string

	built    sync.Once
	buildErr error
	// These paths are set by needPrograms. The oldest release has no mortarctl.
	mortard, mortarmq, mortarctl, load, jsClient string
}

var root, scratch string

const loadPackage = "./tests/compat/testdata/load"

//go:embed testdata/load/main.go
var loadSource []byte

func TestMain(m *testing.M) {
	if err := findSources(); err != nil {
		fmt.Fprintln(os.Stderr, "compat:", err)
		os.Exit(1)
	}
	defer os.RemoveAll(scratch)
	m.Run()
}

func findSources() (err error) {
	// The developer's own settings must not point a command at a real broker.
	for _, variable := range os.Environ() {
		name, _, _ := strings.Cut(variable, "=")
		if strings.HasPrefix(name, "MORTAR_") || strings.HasPrefix(name, "MORTARCTL_") {
			os.Unsetenv(name)
		}
	}
	if root, err = harness.RepoRoot(); err != nil {
		return err
	}
	current.source = root
	for _, r := range releases {
		if _, err := tool(root, "git", "cat-file", "-e", r.commit); err != nil {
			fmt.Printf(noHistory+"(%v)\n", r.name, err)
			continue
		}
		// A fixed path lets the builds of one release share Go's build cache.
		r.source, err = cached("source-"+r.name, r.extract)
		if err != nil {
			return err
		}
	}
	scratch, err = os.MkdirTemp("", "mortarmq-compat-")
	return err
}

func (v *version) extract(out string) error {
	archive := filepath.Join(out, "release.tar")
	if _, err := tool(root, "git", "archive", "-o", archive, v.commit); err != nil {
		return err
	}
	if _, err := tool(out, "tar", "-xf", archive); err != nil {
		return err
	}
	return os.Remove(archive)
}

// allReleases is the variable that, set to 1, runs each test with every release to which it applies.
const allReleases = "MORTARMQ_ALL_RELEASES"

// selected returns the newest release in list, or all of them if allReleases is set. CI therefore takes about the same
// time however many releases there are.
func selected(list []*version) []*version {
	if os.Getenv(allReleases) == "1" || len(list) == 0 {
		return list
	}
	return list[len(list)-1:]
}

// with returns the releases that have a feature.
func with(f feature.Feature) []*version {
	return slices.DeleteFunc(slices.Clone(releases), func(v *version) bool { return v.level < f.Level })
}

// below returns the releases that do not support a level.
func below(level feature.Level) []*version {
	return slices.DeleteFunc(slices.Clone(releases), func(v *version) bool { return v.level >= level })
}

// upTo joins the entries of a table, indexed by feature level, that a release supports.
func upTo[T any](release *version, table [][]T) []T {
	return slices.Concat(table[:release.level+1]...)
}

// forReleases runs a parallel subtest for each release in list, with its programs and the working tree's built.
func forReleases(t *testing.T, list []*version, test func(t *testing.T, release *version)) {
	t.Parallel()
	if len(list) == 0 {
		t.Fatal("the test applies to no release")
	}
	for _, release := range slices.Backward(list) { // the newest takes longest
		t.Run(release.name, func(t *testing.T) {
			needRelease(t, release)
			test(t, release)
		})
	}
}

// needRelease is needSource, and builds the programs of the release and of the working tree.
func needRelease(t *testing.T, release *version) {
	t.Helper()
	needSource(t, release)
	release.needPrograms(t)
	current.needPrograms(t)
}

// needSource skips the test if the release is unavailable, and otherwise marks it as parallel.
func needSource(t *testing.T, release *version) {
	t.Helper()
	testcache.TrackProduct()
	release.skipIfMissing(t)
	t.Parallel()
}

func (v *version) skipIfMissing(t *testing.T) {
	t.Helper()
	if v.source == "" {
		t.Skipf("release %s is not in this tree's git history", v.name)
	}
}

// CI runs this test alone and early, so that the other tests find the releases built.
func TestReleases_Build(t *testing.T) {
	t.Parallel()
	for _, release := range slices.Backward(releases) {
		t.Run(release.name, func(t *testing.T) {
			release.skipIfMissing(t)
			release.needPrograms(t)
			execute(t, nil, "", release.mortard, "--version").output(t)
		})
	}
}

func (v *version) needPrograms(t *testing.T) {
	t.Helper()
	v.built.Do(func() {
		dir := scratch
		if v == current {
			v.buildErr = v.compile(dir)
		} else {
			dir, v.buildErr = v.product(string(loadSource), v.compile)
		}
		v.mortard, v.mortarmq, v.mortarctl, v.load = dir+"/mortard", dir+"/mortarmq", dir+"/mortarctl", dir+"/load"
		v.jsClient = dir + "/client.mjs"
	})
	if v.buildErr != nil {
		t.Fatalf("building %s: %v", v.name, v.buildErr)
	}
}

func (v *version) compile(out string) error {
	if err := v.compileGo(out); err != nil {
		return err
	}
	js, err := os.ReadFile(filepath.Join(v.source, "client/web/mortarmq.js"))
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(out, "client.mjs"), js, 0o600)
}

func (v *version) compileGo(out string) (err error) {
	if v != current {
		pkg := filepath.Join(v.source, loadPackage)
		if err := errors.Join(os.MkdirAll(pkg, 0o750), os.WriteFile(pkg+"/main.go", loadSource, 0o600)); err != nil {
			return err
		}
		return v.goBuild(out, "./cmd/...", loadPackage)
	}
	built := os.Getenv(harness.BinariesVariable)
	if built == "" {
		return v.goBuild(out, "./cmd/...")
	}
	for _, name := range []string{"mortard", "mortarmq", "mortarctl"} {
		err = errors.Join(err, os.Symlink(filepath.Join(built, name), filepath.Join(out, name)))
	}
	return err
}

// buildCurrentLoad is separate from needPrograms, so that only the tests that run the load wait for it.
var buildCurrentLoad = sync.OnceValue(func() error { return current.goBuild(scratch, loadPackage) })

func (v *version) goBuild(out string, packages ...string) error {
	_, err := tool(v.source, "go", append([]string{"build", "-buildvcs=false", "-o", out + "/"}, packages...)...)
	return err
}

// product returns a directory with what build made from a release. It is cached by key, toolchain and build flags.
func (v *version) product(key string, build func(out string) error) (string, error) {
	// An overlay changes only the working tree.
	isOverlay := func(flag string) bool { return strings.HasPrefix(flag, "-overlay=") }
	flags := slices.DeleteFunc(strings.Fields(os.Getenv("GOFLAGS")), isOverlay)
	sum := sha256.Sum256(fmt.Appendln(nil, key, runtime.Version(), runtime.GOARCH, flags))
	return cached(fmt.Sprintf("release-%s-%x", v.name, sum[:4]), build)
}

// cached returns a directory under .bin, which fill fills if it does not exist yet. Concurrent runs wait for
// the one that fills it.
func cached(name string, fill func(out string) error) (string, error) {
	dir := filepath.Join(root, ".bin", name)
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
