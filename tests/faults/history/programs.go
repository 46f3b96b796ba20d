package history

import (
	"bytes"
	"context"
	"debug/buildinfo"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"sync"

	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

const goDriverPackage = "./tests/faults/history/drivers/godriver"

// shiftableBroker is mortard with the hooks that shift its clock and lower its thresholds.
const shiftableBroker = "mortard-" + clockTag

// Programs are the brokers, tools and drivers under test. They are a copy, so the tree may change during a long run.
type Programs struct {
	// Broker is the path of mortard. A caller may replace it, for example by one with the race detector.
	// Plans that need a test hook run shiftableBroker instead, which then has the race detector too.
	Broker string

	root, commit, dir string
	tree              string // the source of the programs: root, or a copy of the commit
	compiling         sync.Mutex
}

// Build builds the programs and client libraries of a commit in git's history, or of the working tree if commit is
// empty. For the working tree it takes the programs in the directory that harness.BinariesVariable names, if that is
// set. The caller closes the result.
func Build(ctx context.Context, commit string) (p *Programs, err error) {
	p = &Programs{commit: commit}
	p.root, err = harness.RepoRoot()
	if err != nil {
		return nil, err
	}
	p.dir, err = os.MkdirTemp("", "mortarmq-history-bin-")
	if err != nil {
		return nil, err
	}
	if err := p.build(ctx); err != nil {
		p.Close()
		return nil, err
	}
	p.Broker = p.path("mortard")
	return p, nil
}

func (p *Programs) build(ctx context.Context) (err error) {
	tree, built := p.root, os.Getenv(harness.BinariesVariable)
	if p.commit != "" {
		if tree, err = p.checkOut(ctx); err != nil {
			return err
		}
		built = filepath.Join(tree, "bin") // kept, so that the next run need not link again
		if _, err := output(ctx, tree, "go", "build", "-buildvcs=false", "-o", built+"/", "./cmd/..."); err != nil {
			return err
		}
	}
	p.tree = tree
	copies := map[string]string{"client.mjs": filepath.Join(tree, "client", "web", "mortarmq.js")}
	args := []string{"build", "-buildvcs=false", "-o", p.dir + "/", goDriverPackage}
	for _, program := range []string{"mortard", "mortarmq", "mortarctl"} {
		if _, err := os.Stat(filepath.Join(built, program)); built != "" && err == nil {
			copies[program] = filepath.Join(built, program)
		} else {
			args = append(args, "./cmd/"+program)
		}
	}
	scripts, err := filepath.Glob(filepath.Join(p.root, "tests", "faults", "history", "drivers", "*.*"))
	if err != nil {
		return err
	}
	for _, script := range scripts {
		copies[filepath.Base(script)] = script
	}
	for name, from := range copies {
		// A file that this process had open for writing could not be executed while another fork still holds it.
		if _, err := output(ctx, tree, "cp", from, p.path(name)); err != nil {
			return err
		}
	}
	_, err = output(ctx, tree, "go", args...)
	return err
}

// buildShiftableBroker builds that program, unless it exists.
func (p *Programs) buildShiftableBroker(ctx context.Context) error {
	p.compiling.Lock()
	defer p.compiling.Unlock()
	if _, err := os.Stat(p.path(shiftableBroker)); err == nil {
		return nil
	}
	// The flag -tags replaces the tags in GOFLAGS, which choose the disk backend.
	tags, err := output(ctx, p.tree, "go", "list", "-f", `{{join context.BuildTags ","}}`, "./cmd/mortard")
	if err != nil {
		return err
	}
	// No mutant is chosen. With their tag, this build shares its compiled packages with the simulator's.
	tags = strings.TrimPrefix(strings.TrimSpace(tags)+",mutants,"+clockTag, ",")
	args := []string{"go", "build", "-buildvcs=false", "-tags", tags, "-o", p.path(shiftableBroker)}
	info, err := buildinfo.ReadFile(p.Broker)
	if err == nil && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
		args = slices.Concat([]string{"CGO_ENABLED=1"}, args, []string{"-race"})
	}
	_, err = output(ctx, p.tree, "env", append(args, "./cmd/mortard")...)
	return err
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
	tree := filepath.Join(cache, "mortarmq-history", hash)
	driver := filepath.Join(tree, goDriverPackage)
	if err := os.MkdirAll(tree, 0o750); err != nil {
		return "", err
	}
	if err := p.extract(ctx, hash, tree); err != nil {
		return "", err
	}
	err = errors.Join(os.RemoveAll(driver), os.CopyFS(driver, os.DirFS(filepath.Join(p.root, goDriverPackage))))
	if _, missing := os.Stat(filepath.Join(tree, "client", "batch.go")); err == nil && missing != nil {
		err = os.Remove(filepath.Join(driver, "batches.go")) // that client has no SendBatch and RunBatch
	}
	for _, file := range []string{"rocketmq.go", "kafkagroups.go"} { // see Programs.NewPlan
		err = errors.Join(err, os.Remove(filepath.Join(driver, file)))
	}
	return tree, err
}

// extract writes the files of a commit to the directory tree.
func (p *Programs) extract(ctx context.Context, commit, tree string) error {
	archive := filepath.Join(p.dir, "tree.tar")
	if _, err := output(ctx, p.root, "git", "archive", "-o", archive, "--end-of-options", commit); err != nil {
		return err
	}
	_, err := output(ctx, tree, "tar", "-xf", archive)
	return err
}

// Close removes what Build made, except the cached tree of a commit.
func (p *Programs) Close() { _ = os.RemoveAll(p.dir) }

func (p *Programs) path(program string) string { return filepath.Join(p.dir, program) }

// output runs a program and returns its standard output, also after an error.
func output(ctx context.Context, dir, program string, args ...string) (string, error) {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir, cmd.Stderr, cmd.Env = dir, &stderr, site.Environ()
	out, err := cmd.Output()
	if err != nil {
		line := filepath.Base(program) + " " + strings.Join(args, " ")
		err = fmt.Errorf("%s: %w: %s", line, err, bytes.TrimSpace(stderr.Bytes()))
	}
	return string(out), err
}
