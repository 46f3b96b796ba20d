//go:build interop

package deploy

import (
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/profiles/seccomp"
	"github.com/opencontainers/runtime-spec/specs-go"

	"github.com/mortarmq/mortarmq/internal/testkit/doctest"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/tests/harness/mounts"
)

const (
	rootUID        = 0
	contributorUID = 1000
)

// defaultCapabilities are those that Docker gives to root.
var defaultCapabilities = strings.Fields(`CAP_AUDIT_WRITE CAP_CHOWN CAP_DAC_OVERRIDE CAP_FOWNER CAP_FSETID CAP_KILL
	CAP_MKNOD CAP_NET_BIND_SERVICE CAP_NET_RAW CAP_SETFCAP CAP_SETGID CAP_SETPCAP CAP_SETUID CAP_SYS_CHROOT`)

// prepareLayers fills the lower layer of the container's root, and the upper layer of its build cache.
const prepareLayers = `
umask 022
mkdir -p image/{lower,upper} cache/upper

# The directories of the upper layer decide who may add to the cache. Results of tests outside the container expire.
(cd cache/upper; mkdir $(printf '%02x ' {0..255}); date +%s >trim.txt; date +%s%N >testexpire.txt)
ln -s "$CACHE" cache/lower

cd image/lower
mkdir etc home src
mkdir -m 1777 tmp
echo '127.0.0.1 localhost' >etc/hosts
git -C "$REPOSITORY" ls-files -z --cached --others --exclude-standard |
	tar -c -C "$REPOSITORY" --null --ignore-failed-read -T - | tar -x -C src
chown -R "$OWNER" home src ../../cache/upper
`

func goEnv(t *testing.T, name string) string {
	return strings.TrimSpace(mustRun(t, exec.Command("go", "env", name)))
}

// devContainerSpec describes a container with Docker's default restrictions, on overlayfs and without a network. It has
// a copy of the working tree without .git, and reads this machine's programs and Go caches.
func devContainerSpec(t *testing.T, uid uint32) *specs.Spec {
	layers := t.TempDir()
	shell(t, layers, prepareLayers,
		"REPOSITORY="+doctest.Root(t), "CACHE="+goEnv(t, "GOCACHE"), fmt.Sprint("OWNER=", contributorUID))
	readOnly := []string{"bind", "ro"}
	spec := &specs.Spec{
		Version: specs.Version,
		Root:    &specs.Root{Path: mounts.Overlay(t, filepath.Join(layers, "image"))},
		Process: &specs.Process{
			Cwd:          "/src",
			User:         specs.User{UID: uid, GID: uid},
			Capabilities: &specs.LinuxCapabilities{Bounding: defaultCapabilities},
			Env: []string{
				"HOME=/home", "PATH=/go/root/bin:/usr/bin:/bin", "GOCACHE=/go/cache", "GOMODCACHE=/go/modules", "GOPROXY=off",
			},
		},
		Mounts: []specs.Mount{
			{Destination: "/proc", Type: "proc", Source: "proc"},
			{Destination: "/dev", Type: "tmpfs", Source: "tmpfs"},
			{Destination: "/dev/pts", Type: "devpts", Source: "devpts", Options: []string{"newinstance", "ptmxmode=0666"}},
			{Destination: "/dev/shm", Type: "tmpfs", Source: "tmpfs", Options: []string{"mode=1777", "size=64m"}},
			{Destination: "/sys", Type: "sysfs", Source: "sysfs", Options: []string{"ro"}},
			{Destination: "/sys/fs/cgroup", Type: "cgroup2", Source: "cgroup2", Options: []string{"ro"}},
			{Destination: "/go/root", Source: goEnv(t, "GOROOT"), Options: readOnly},
			{Destination: "/go/modules", Source: goEnv(t, "GOMODCACHE"), Options: readOnly},
			{Destination: "/go/cache", Source: mounts.Overlay(t, filepath.Join(layers, "cache")), Options: []string{"bind"}},
		},
		Linux: &specs.Linux{
			Namespaces: []specs.LinuxNamespace{
				{Type: specs.MountNamespace}, {Type: specs.PIDNamespace}, {Type: specs.NetworkNamespace},
				{Type: specs.IPCNamespace}, {Type: specs.CgroupNamespace},
			},
			ReadonlyPaths: []string{"/proc/sys", "/proc/sysrq-trigger"},
		},
	}
	for _, dir := range []string{"/usr", "/bin", "/lib", "/lib64", "/etc/alternatives"} {
		if _, err := os.Stat(dir); err == nil {
			spec.Mounts = append(spec.Mounts, specs.Mount{Destination: dir, Source: dir, Options: readOnly})
		}
	}
	if uid == rootUID {
		spec.Process.Capabilities.Permitted = defaultCapabilities
		spec.Process.Capabilities.Effective = defaultCapabilities
	}
	var err error
	spec.Linux.Seccomp, err = seccomp.GetDefaultProfile(spec)
	check(t, err)
	return spec
}

// runInDevContainer runs a script, which must succeed, and returns its output.
func runInDevContainer(t *testing.T, uid uint32, script string) string {
	testsize.Invasive(t)
	if os.Geteuid() != 0 {
		t.Skip("only root can run a container")
	}
	mustRun(t, exec.Command("go", "mod", "download")) // the container cannot
	spec, bundle := devContainerSpec(t, uid), t.TempDir()
	spec.Process.Args = []string{"bash", "-e", "-o", "pipefail", "-c", "exec 2>&1; " + script}
	check(t, os.WriteFile(filepath.Join(bundle, "config.json"), []byte(toJSON(t, spec)), 0o600))
	state := "--root=" + filepath.Join(bundle, "state")
	return mustRun(t, exec.Command("runc", state, "run", "--bundle", bundle, "mortarmq-test-"+rand.Text()))
}

// Of the packages of `make test`, ring depends most on the kernel.
func TestInteropDevContainer_RingsTestsPass(t *testing.T) {
	t.Parallel()
	out := runInDevContainer(t, contributorUID, `eval "$(make env)"; go test -vet=off -short -v ./ring`)
	mustMatch(t, "the output", out, `--- PASS: TestRing_CachedTellsWhatIsInThePageCache/pread`)
	mustMatch(t, "the output", out, `--- SKIP: TestUring_IsTakenWhereItWorks`)
}

func TestSoakDevContainer_MakeTestPasses(t *testing.T) {
	for _, c := range []struct {
		name   string
		uid    uint32
		script string
	}{
		{"user", contributorUID, "make test"},
		// Git refuses this repository, like one that is mounted from the host, because another user owns its directory.
		{"root", rootUID, "git init -q; make test"},
	} {
		t.Run(c.name, func(t *testing.T) {
			out := runInDevContainer(t, c.uid, c.script)
			t.Log(out)
			mustMatch(t, "the output", out, `(?s)Skipped.*io_uring is unavailable.*Left to CI.*make test: passed\n$`)
		})
	}
}
