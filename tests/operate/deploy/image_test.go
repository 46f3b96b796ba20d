//go:build interop

package deploy

import (
	"bufio"
	"context"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/testkit/doctest"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// image is the final stage of the Dockerfile, staged in a directory. This machine stands in for the build stage.
type image struct {
	root       string
	user       syscall.Credential
	entryPoint []string
}

func mustRun(t *testing.T, cmd *exec.Cmd) string {
	t.Helper()
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %v\n%s%s", cmd, err, out, &stderr)
	}
	return string(out)
}

var check = harness.Check

// stageImage interprets the instructions that the Dockerfile uses, and fails on any other in its final stage.
func stageImage(t *testing.T) *image {
	repo := doctest.Root(t)
	raw, err := os.ReadFile(filepath.Join(repo, "deploy", "Dockerfile"))
	check(t, err)
	text := strings.NewReplacer("\\\n", "", "/out/", t.TempDir()+"/").Replace(string(raw))
	build, final, _ := strings.Cut(text, "FROM scratch\n")
	_, build, _ = strings.Cut(build, "COPY . .\n")
	for line := range strings.Lines(build) {
		if script, ok := strings.CutPrefix(line, "RUN "); ok {
			cmd := exec.Command("sh", "-c", script)
			cmd.Dir, cmd.Env = repo, append(os.Environ(), "GOFLAGS="+releaseFlags, "GOGC=400", "VERSION=")
			mustRun(t, cmd)
		}
	}
	img := &image{root: t.TempDir()}
	check(t, os.Chmod(img.root, 0o755))
	for line := range strings.Lines(final) {
		switch instruction, args, _ := strings.Cut(strings.TrimSpace(line), " "); instruction {
		case "", "#", "EXPOSE", "VOLUME":
		case "COPY":
			img.copy(t, strings.Fields(strings.TrimPrefix(args, "--from=build")))
		case "USER":
			_, err := fmt.Sscanf(args, "%d:%d", &img.user.Uid, &img.user.Gid)
			check(t, err)
		case "ENTRYPOINT":
			check(t, json.Unmarshal([]byte(args), &img.entryPoint))
		default:
			t.Fatalf("the test cannot interpret %q", line)
		}
	}
	return img
}

func (img *image) copy(t *testing.T, args []string) {
	owner, chown := strings.CutPrefix(args[0], "--chown=")
	if chown {
		args = args[1:]
	}
	sources, target := args[:len(args)-1], img.root+args[len(args)-1]
	check(t, os.MkdirAll(filepath.Dir(target), 0o755))
	for _, source := range sources {
		mustRun(t, exec.Command("cp", "-RL", source, target))
	}
	if chown {
		mustRun(t, exec.Command("chown", "-R", owner, target))
	}
}

// command runs a program of the image as its user, with nothing else of this machine in sight.
func (img *image) command(ctx context.Context, argv ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Dir, cmd.Env = "/", []string{"HOME=/"}
	cmd.SysProcAttr = &syscall.SysProcAttr{Chroot: img.root, Credential: &img.user, Pdeathsig: syscall.SIGKILL}
	return cmd
}

// isolateNetwork gives the processes that this goroutine starts a loopback interface of their own, where the default ports are free.
func isolateNetwork(t *testing.T) {
	runtime.LockOSThread() // never unlocked, so the thread and its namespace end with the test
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		t.Skipf("cannot create a network namespace: %v", err)
	}
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	check(t, err)
	defer unix.Close(fd)
	lo, err := unix.NewIfreq("lo")
	check(t, err)
	lo.SetUint16(unix.IFF_UP)
	check(t, unix.IoctlIfreq(fd, unix.SIOCSIFFLAGS, lo))
}

func TestInteropImage_ServesAsItsUser(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root can change the root directory and the user")
	}
	img := stageImage(t)
	if img.user.Uid == 0 {
		t.Error("the image runs as root")
	}
	bundle, err := os.ReadFile(img.root + "/etc/ssl/certs/ca-certificates.crt")
	if err != nil || !x509.NewCertPool().AppendCertsFromPEM(bundle) {
		t.Errorf("no CA bundle where crypto/x509 looks for one: %v", err)
	}
	mustRun(t, img.command(t.Context(), "/usr/local/bin/mortarctl", "--version"))
	isolateNetwork(t)
	ctx := site.Context(t)
	for _, args := range [][]string{nil, {"--data-dir", "/var/lib/mortarmq"}} {
		var log strings.Builder
		broker := img.command(ctx, slices.Concat(img.entryPoint, args)...)
		broker.Stderr = &log
		stdout, err := broker.StdoutPipe()
		check(t, err)
		check(t, broker.Start())
		if _, err := bufio.NewReader(stdout).ReadString('\n'); err != nil {
			t.Fatalf("with arguments %q the broker did not start: %v\n%s", args, broker.Wait(), &log)
		}
		const cli = "/usr/local/bin/mortarmq"
		mustRun(t, img.command(ctx, cli, "topics", "create", "t"))
		mustRun(t, img.command(ctx, cli, "pub", "t", "hello"))
		if got := mustRun(t, img.command(ctx, cli, "sub", "t", "--group", "g", "--count", "1")); got != "hello\n" {
			t.Errorf("received %q", got)
		}
		check(t, broker.Process.Signal(syscall.SIGTERM))
		check(t, broker.Wait())
	}
}
