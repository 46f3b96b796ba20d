package history

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"

	"github.com/mortarmq/mortarmq/tests/harness"
)

const goDriverPackage = "./tests/history/drivers/godriver"

// Programs are the brokers, tools and client libraries under test.
type Programs struct {
	root, commit     string
	bin, driverDir   string
	jsClient, tmpDir string
	compiling        sync.Mutex
}

// Build builds the programs of a commit in git's history, or of the working tree if commit is empty. For the working
// tree it takes those in the directory that harness.BinariesVariable names, if that is set. The caller closes them.
func Build(ctx context.Context, commit string) (_ *Programs, err error) {
	p := &Programs{commit: commit}
	if p.root, err = harness.RepoRoot(); err != nil {
		return nil, err
	}
	if p.tmpDir, err = os.MkdirTemp("", "mortarmq-history-bin-"); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			p.Close()
		}
	}()
	tree, built := p.root, os.Getenv(harness.BinariesVariable)
	p.bin, p.driverDir = p.tmpDir, p.tmpDir
	packages := []string{goDriverPackage, "./cmd/mortard", "./cmd/mortarmq", "./cmd/mortarctl"}
	if commit != "" {
		if tree, err = p.checkOut(ctx); err != nil {
			return nil, err
		}
		p.bin = filepath.Join(tree, "bin")
		p.driverDir = p.bin
	} else if built != "" {
		p.bin, packages = built, packages[:1]
	}
	p.jsClient = filepath.Join(tree, "client", "web", "mortarmq.js")
	args := append([]string{"build", "-buildvcs=false", "-o", p.driverDir + "/"}, packages...)
	_, err = output(ctx, tree, "go", args...)
	return p, err
}

// checkOut returns a cached copy of the commit's tree, with the working tree's Go driver in it.
func (p *Programs) checkOut(ctx context.Context) (string, error) {
	hash, err := output(ctx, p.root, "git", "rev-parse", "--verify", "--end-of-options", p.commit+"^{commit}")
	if err != nil {
		return "", err
	}
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	hash = strings.TrimSpace(hash)
	tree, archive := filepath.Join(cache, "mortarmq-history", hash), filepath.Join(p.tmpDir, "tree.tar")
	driver := filepath.Join(tree, goDriverPackage)
	if err := os.MkdirAll(tree, 0o750); err != nil {
		return "", err
	}
	if _, err := output(ctx, p.root, "git", "archive", "-o", archive, hash); err != nil {
		return "", err
	}
	if _, err := output(ctx, tree, "tar", "-xf", archive); err != nil {
		return "", err
	}
	return tree, errors.Join(os.RemoveAll(driver), os.CopyFS(driver, os.DirFS(filepath.Join(p.root, goDriverPackage))))
}

// Close removes what Build made, except the cached tree of a commit.
func (p *Programs) Close() { _ = os.RemoveAll(p.tmpDir) }

func (p *Programs) path(program string) string { return filepath.Join(p.bin, program) }

func (p *Programs) source(name string) string {
	return filepath.Join(p.root, "tests", "history", "drivers", name)
}

// output runs a program and returns its standard output, also after an error.
func output(ctx context.Context, dir, program string, args ...string) (string, error) {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir, cmd.Stderr, cmd.Env = dir, &stderr, environment()
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s %s: %w: %s", filepath.Base(program), strings.Join(args, " "), err, bytes.TrimSpace(stderr.Bytes()))
	}
	return string(out), err
}

// environment leaves out the developer's own connection settings.
func environment() (env []string) {
	for _, v := range os.Environ() {
		if !strings.HasPrefix(v, "MORTAR_") && !strings.HasPrefix(v, "MORTARCTL_") {
			env = append(env, v)
		}
	}
	return env
}
