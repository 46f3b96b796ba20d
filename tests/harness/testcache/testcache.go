// Package testcache makes go test repeat a process test when the product has changed.
//
// Go reuses a result if the test binary is unchanged, and so are the files and variables that the tests have looked at.
// It does not see what a child process reads, such as the compiler that builds the broker, nor what TestMain reads.
package testcache

import (
	"errors"
	"flag"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"testing"
)

// These variables select the programs under test. Package harness documents them.
const (
	BinariesVariable = "MORTARMQ_TEST_BINARIES"
	RaceVariable     = "MORTARMQ_TEST_RACE"
)

// productSources are the entries of the repository's root from which the programs are built.
var productSources = []string{
	"go.mod", "go.sum", "client", "cmd", "engine", "internal", "net", "protocol", "ring", "wal",
}

// packageDir is where go test has started the binary. A test may change the working directory later.
var packageDir, _ = os.Getwd()

var trackOnce sync.Once

// TrackProduct adds the product's sources and programs to the inputs of the test run. It does nothing outside tests,
// nor before testing.M.Run, which parses the flags and begins to record inputs.
func TrackProduct() {
	if testing.Testing() && flag.Parsed() {
		trackOnce.Do(trackProduct)
	}
}

func trackProduct() {
	_, _ = os.LookupEnv("GOFLAGS")
	_, _ = os.LookupEnv(RaceVariable)
	if built := os.Getenv(BinariesVariable); built != "" {
		for _, program := range []string{"mortard", "mortarmq", "mortarctl", "race/mortard"} {
			trackTree(built, program)
		}
	}
	for root := packageDir; root != filepath.Dir(root); root = filepath.Dir(root) {
		if _, err := os.Stat(filepath.Join(root, "cmd/mortard")); errors.Is(err, fs.ErrNotExist) {
			continue
		}
		for _, name := range productSources {
			trackTree(root, name)
		}
		return
	}
}

// trackTree looks at a file in dir, or lists a directory and those below it. For a directory that was listed, Go
// compares the size and time of every entry. Errors do not matter, because it also records a failed attempt.
func trackTree(dir, name string) {
	// Go ignores a path that does not begin with the root of the test's module, and tests/ports/kafka is a module of its own.
	// So the path leads through the package's directory, and must not be cleaned.
	if relative, err := filepath.Rel(packageDir, dir); err == nil {
		dir = packageDir + "/" + relative
	}
	_ = fs.WalkDir(os.DirFS(dir), name, func(_ string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() && entry.Name() == "node_modules" {
			return fs.SkipDir
		}
		return nil
	})
}
