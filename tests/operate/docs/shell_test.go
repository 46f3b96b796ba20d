package docs

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// shell is a reader's terminal.
type shell struct {
	dir   string
	env   []string
	addrs map[string]string // from an address in the manual to the one that the test listens on
}

func newShell(t *testing.T) *shell {
	t.Helper()
	bin := filepath.Dir(site.Program(t, "mortarmq"))
	return &shell{dir: t.TempDir(), addrs: map[string]string{}, env: append(site.Environ(),
		"PATH="+bin+":"+os.Getenv("PATH"),
		"no_proxy=*", "GOPROXY=off", "GOSUMDB=off", "GOWORK=off", "npm_config_offline=true", "npm_config_update_notifier=false",
	)}
}

var (
	address  = regexp.MustCompile(`(127\.0\.0\.1|localhost):\d+`)
	expected = regexp.MustCompile(`(?m)^# => (.+)`)
)

// run pastes the sh blocks into one bash process and saves each block that has a file name. Every block must print its "# =>" lines in order.
func (s *shell) run(t *testing.T, blocks []block) {
	t.Helper()
	const separator = "--- end of block ---"
	var script strings.Builder
	var ran []block
	for _, b := range blocks {
		switch {
		case b.arg == "norun" || b.lang == "text" || b.lang == "mermaid":
		case b.lang == "sh":
			fmt.Fprintf(&script, "%secho '%s'\n", s.localize(t, b.code), separator)
			ran = append(ran, b)
		case b.arg != "":
			if err := os.WriteFile(filepath.Join(s.dir, b.arg), []byte(s.localize(t, b.code)), 0o600); err != nil {
				t.Fatal(err)
			}
		default:
			t.Fatalf("line %d: give the block a file name or mark it norun", b.line)
		}
	}
	if !expected.MatchString(script.String()) {
		t.Fatal(`no example states its output with "# =>"`)
	}

	var stdout, stderr strings.Builder
	cmd := exec.CommandContext(site.Context(t), "bash", "-ex", "-c", script.String())
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = s.dir, s.env, &stdout, &stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = 10 * time.Second // a failed script can leave a background process that holds its output open
	err := cmd.Run()
	if cmd.Process != nil {
		_ = cmd.Cancel() // fails if nothing is left
	}
	if err != nil {
		t.Fatalf("%v\n%s\n%s", err, &stdout, &stderr)
	}
	rest := stdout.String()
	for _, b := range ran {
		var output string
		output, rest, _ = strings.Cut(rest, separator)
		if want := missingOutput(b.code, output); want != "" {
			t.Errorf("line %d: the block does not print %q:\n%s\n%s", b.line, want, output, &stderr)
		}
	}
}

// localize rewrites addresses, so that an example cannot reach a developer's own broker.
func (s *shell) localize(t *testing.T, code string) string {
	t.Helper()
	clone, err := filepath.Abs(root)
	if err != nil {
		t.Fatal(err)
	}
	code = strings.NewReplacer("/path/to/clone", clone, "/tmp/", s.dir+"/").Replace(code)
	return address.ReplaceAllStringFunc(code, func(addr string) string {
		if s.addrs[addr] == "" {
			t.Fatalf("the test has no listener in place of %s", addr)
		}
		return s.addrs[addr]
	})
}

// missingOutput returns the first "# =>" line of code that output lacks. It compares whole words and treats all whitespace alike.
func missingOutput(code, output string) string {
	words := func(s string) string { return " " + strings.Join(strings.Fields(s), " ") + " " }
	for _, m := range expected.FindAllStringSubmatch(code, -1) {
		var found bool
		if _, output, found = strings.Cut(words(output), words(m[1])); !found {
			return m[1]
		}
	}
	return ""
}

func TestMissingOutput_RequiresWholeWordsInOrder(t *testing.T) {
	for output, want := range map[string]string{
		"a\t1\nother\nb\n": "",
		"a\t10\nb\n":       "a 1",
		"b\na\t1\n":        "b",
	} {
		if got := missingOutput("command\n# => a 1\n# => b\n", output); got != want {
			t.Errorf("output %q: missing %q, want %q", output, got, want)
		}
	}
}
