//go:build interop

package deploy

import (
	"bufio"
	"crypto/rand"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/moby/profiles/seccomp"
	"github.com/opencontainers/runtime-spec/specs-go"

	"github.com/mortarmq/mortarmq/internal/testkit/doctest"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestMain(m *testing.M) { site.Main(m) }

func toJSON(t *testing.T, v any) string {
	text, err := json.Marshal(v)
	check(t, err)
	return string(text)
}

func allowIOUring(t *testing.T, input string) (stdout, stderr string, code int) {
	return site.Run(t, input, filepath.Join(doctest.Root(t), "deploy", "seccomp", "allow-io-uring"))
}

func deriveProfile(t *testing.T, input string) string {
	profile, stderr, code := allowIOUring(t, input)
	if code != 0 {
		t.Fatal(stderr)
	}
	return profile
}

// containerSpec describes a container with the restrictions of the StatefulSet, and a network of its own. Docker's
// loader converts the profile.
func containerSpec(t *testing.T, profile string) *specs.Spec {
	spec := &specs.Spec{
		Version: specs.Version,
		Root:    &specs.Root{Path: "root", Readonly: true},
		Process: &specs.Process{
			Args: []string{"/mortard"}, Cwd: "/", Env: []string{"HOME=/"}, User: specs.User{UID: 10001, GID: 10001},
			Capabilities: &specs.LinuxCapabilities{}, NoNewPrivileges: true,
		},
		Mounts: []specs.Mount{
			{Destination: "/proc", Type: "proc", Source: "proc"},
			{Destination: "/dev", Type: "tmpfs", Source: "tmpfs"},
			{Destination: "/data", Type: "bind", Source: "data", Options: []string{"bind"}},
		},
		Linux: &specs.Linux{Namespaces: []specs.LinuxNamespace{
			{Type: specs.MountNamespace}, {Type: specs.PIDNamespace}, {Type: specs.NetworkNamespace},
		}},
	}
	var err error
	spec.Linux.Seccomp, err = seccomp.LoadProfile(profile, spec)
	check(t, err)
	return spec
}

// runContainer starts a broker with runc, and returns a function that runs the command line in its container.
func runContainer(t *testing.T, spec *specs.Spec) (cli func(args ...string) string) {
	bundle, name, ctx := t.TempDir(), "mortarmq-test-"+rand.Text(), site.Context(t)
	shell(t, bundle, `install -d root; install -d -o 10001 data; install "$BROKER" "$CLI" root/`,
		"BROKER="+site.Program(t, "mortard"), "CLI="+site.Program(t, "mortarmq"))
	check(t, os.WriteFile(filepath.Join(bundle, "config.json"), []byte(toJSON(t, spec)), 0o600))
	state := "--root=" + filepath.Join(bundle, "state")

	var log strings.Builder
	broker := exec.CommandContext(ctx, "runc", state, "run", "--bundle", bundle, name)
	broker.Cancel = exec.Command("runc", state, "kill", name, "KILL").Run // runc then removes the container
	broker.Stderr = &log
	stdout, err := broker.StdoutPipe()
	check(t, err)
	check(t, broker.Start())
	t.Cleanup(func() {
		_ = exec.Command("runc", state, "kill", name, "KILL").Run()
		_ = broker.Wait()
		if t.Failed() {
			t.Log(&log)
		}
	})
	_, err = bufio.NewReader(stdout).ReadString('\n')
	check(t, err)
	return func(args ...string) string {
		return mustRun(t, exec.CommandContext(ctx, "runc", append([]string{state, "exec", name, "/mortarmq"}, args...)...))
	}
}

func TestInteropSeccomp_OnlyTheDerivedProfileGivesTheBrokerIOUring(t *testing.T) {
	testsize.Invasive(t)
	if os.Geteuid() != 0 {
		t.Skip("only root can run a container")
	}
	dockerDefault := toJSON(t, seccomp.DefaultProfile())
	for _, c := range []struct{ name, profile, status string }{
		{"default", dockerDefault, `(?s)"io_backend": ?"pread".*a seccomp filter blocks io_uring`},
		{"derived", deriveProfile(t, dockerDefault), `"io_backend": ?"(io_)?uring"`},
	} {
		t.Run(c.name, func(t *testing.T) {
			cli := runContainer(t, containerSpec(t, c.profile))
			cli("topics", "create", "t", "--partitions", "1")
			large := strings.Repeat("x", 100_000)
			cli("pub", "t", "hello")
			cli("pub", "t", large)
			if got := cli("sub", "t", "--group", "g", "--count", "2"); got != "hello\n"+large+"\n" {
				t.Errorf("received %.100q", got)
			}
			mustMatch(t, "the status", cli("broker", "status", "--json"), c.status)
		})
	}
}

func TestInteropSeccomp_TheScriptAddsOnlyIOUring(t *testing.T) {
	dockerDefault := toJSON(t, seccomp.DefaultProfile())
	spec := containerSpec(t, dockerDefault)
	want := *spec.Linux.Seccomp
	want.Syscalls = append(want.Syscalls, specs.LinuxSyscall{
		Names: []string{"io_uring_enter", "io_uring_register", "io_uring_setup"}, Action: specs.ActAllow,
	})
	for name, input := range map[string]string{
		"Docker's profile": dockerDefault,
		"crictl's output":  `{"info": {"runtimeSpec": ` + toJSON(t, spec) + `}}`,
		"an explicit denial": strings.Replace(dockerDefault, `"syscalls":[`,
			`"syscalls":[{"names":["io_uring_setup"],"action":"SCMP_ACT_ERRNO"},`, 1),
		"its own output": deriveProfile(t, dockerDefault),
	} {
		if got := containerSpec(t, deriveProfile(t, input)).Linux.Seccomp; !reflect.DeepEqual(*got, want) {
			t.Errorf("from %s it derives %s", name, toJSON(t, got))
		}
	}
	for _, input := range []string{"", "404: Not Found", `{"info": {"runtimeSpec": {"linux": {}}}}`} {
		if stdout, stderr, code := allowIOUring(t, input); code == 0 || stdout != "" || stderr == "" {
			t.Errorf("%q: exit code %d, and the output %q", input, code, stdout)
		}
	}
}
