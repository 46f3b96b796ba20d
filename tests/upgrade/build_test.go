package upgrade

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/testcache"
)

// releases lists every release, oldest first. Add a row after each release, and its entry in stateWriters,
// scripts, routes and httpScripts.
var releases = []*version{
	{name: "009a351", commit: "009a351e1f996e103895dd90eda58b42b26aa4ff", level: 1},
	{name: "9e03f8e", commit: "9e03f8e1e8b3ed4a62a7fe9659199b67050716d2", level: 2},
	{name: "29e8dd9", commit: "29e8dd95ec4eee9f5988a72694ec5a1bf99aeb96", level: 3},
	{name: "022c80a9", commit: "022c80a96d21960534829266135ae9067f8b5539", level: 4},
	{name: "33fe3a8a", commit: "33fe3a8a023f29d26e28e93d655199b38eb4e367", level: 5},
	{name: "bec86c59", commit: "bec86c59cd773b52166db67c45b443831b5ed5c3", level: 6},
	{name: "9a876bad", commit: "9a876bad83a7321876f7bbc45e3cf8204389991a", level: 6},
	{name: "d77b4762", commit: "d77b4762728c65372bee0ca41b4d6d5ccd026bde", level: 6},
	{name: "f8c48190", commit: "f8c481904c39be48bbd2c8a7d8bbcccecf80c078", level: 6},
}

var (
	// supported are the releases whose nodes, clients and tools work with the working tree: 0.9.0 and later.
	supported = releases[8:]
	newest    = releases[len(releases)-1]
	// current is the working tree.
	current = &version{name: "current", level: feature.Newest}
)

// These are the feature levels of the first releases that had what the tests use.
const (
	kafkaLevel, backupLevel             = 2, 2
	rocketMQLevel, compactionLevel      = 3, 3
	logStartLevel                       = 4
	sparseBatchLevel, operatorMarkLevel = 6, 6
)

const noHistory = `upgrade: NOT CHECKED, because this tree's git history does not contain release %s:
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
	// source is its root directory, or empty under -short and if git history lacks the commit.
	source string

	built    sync.Once
	buildErr error
	// These paths are set by needPrograms.
	mortard, mortarmq string
}

var root, scratch string

func TestMain(m *testing.M) {
	flag.Parse()
	if err := findSources(); err != nil {
		fmt.Fprintln(os.Stderr, "upgrade:", err)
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
	if testsize.CheckInvasive() == nil {
		if err := extractReleases(); err != nil {
			return err
		}
	}
	scratch, err = os.MkdirTemp("", "mortarmq-upgrade-")
	return err
}

func extractReleases() (err error) {
	for _, r := range releases {
		if _, err := tool(root, "git", "cat-file", "-e", r.commit); err != nil {
			fmt.Printf(noHistory+"(%v)\n", r.name, err)
			continue
		}
		// A fixed path lets the builds of one release share Go's build cache.
		r.source, err = cached(filepath.Join(root, ".bin", "source-"+r.name), r.extract)
		if err != nil {
			return err
		}
	}
	return nil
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

// samples returns the releases that CI builds: the supported ones and, of the others, the last at each level.
func samples() (list []*version) {
	for i, release := range releases {
		if slices.Contains(supported, release) || releases[i+1].level > release.level {
			list = append(list, release)
		}
	}
	return list
}

// belowNewestLevel returns the supported releases that cannot open finalized data.
func belowNewestLevel() []*version {
	return slices.DeleteFunc(slices.Clone(supported), func(v *version) bool { return v.level == feature.Newest })
}

// upTo joins the entries of a table that a release supports. Entry n has what the nth release added, counting from 1.
// The feature level would not do as an index, because releases can share one.
func upTo[T any](release *version, table [][]T) []T {
	number := slices.Index(releases, release) + 1
	return slices.Concat(table[:number+1]...)
}

// forReleases runs a parallel subtest for each release in list, with its programs and the working tree's built.
func forReleases(t *testing.T, list []*version, test func(t *testing.T, release *version)) {
	t.Parallel()
	for _, release := range slices.Backward(list) { // the newest takes longest
		t.Run(release.name, func(t *testing.T) {
			needRelease(t, release)
			test(t, release)
		})
	}
}

// needRelease is needSource, and builds the broker and the command line of the release and of the working tree.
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
		testsize.Invasive(t)
		t.Skipf("release %s is not in this tree's git history", v.name)
	}
}
