package cli

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/fixture"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestMain(m *testing.M) { site.Main(m) }

const exitUnreachable = 3

// noDeadline replaces the default timeout, which would make every command an assertion about speed.
var noDeadline = "--timeout=" + await.Limit.String()

func start(t *testing.T) *harness.Daemon {
	t.Helper()
	return site.Start(t, site.Options{}).Broker()
}

// startIn starts a broker on a data directory that may be another broker's or a restored one.
func startIn(t *testing.T, dataDir string) *harness.Daemon {
	t.Helper()
	return startWith(t, dataDir, nil)
}

func startWith(t *testing.T, dataDir string, config site.Config) *harness.Daemon {
	t.Helper()
	f := site.Prepare(t, site.Options{Config: config})
	f.Nodes[0].DataDir = dataDir
	return f.Start().Broker()
}

// run runs mortarmq against d and returns its output; the exit code must be want.
func run(t *testing.T, d *harness.Daemon, want int, stdin string, args ...string) string {
	t.Helper()
	stdout, _ := runBoth(t, d, want, stdin, args...)
	return stdout
}

// runBoth is run that returns standard error too.
func runBoth(t *testing.T, d *harness.Daemon, want int, stdin string, args ...string) (string, string) {
	t.Helper()
	if want != exitUnreachable { // those commands end by their timeout
		args = append([]string{noDeadline}, args...)
	}
	stdout, stderr, got := runAny(t, d, stdin, args...)
	if got != want {
		t.Fatalf("mortarmq %s: exit code %d, want %d; errors:\n%s\nand printed:\n%.2000s", strings.Join(args, " "), got, want, stderr, stdout)
	}
	return stdout, stderr
}

// runAny is runBoth that accepts any exit code, and returns it.
func runAny(t *testing.T, d *harness.Daemon, stdin string, args ...string) (string, string, int) {
	t.Helper()
	args = append(args, "--server", d.ClientAddr, "--admin", d.AdminAddr)
	return site.Run(t, stdin, site.Program(t, "mortarmq"), args...)
}

// wantError checks that a command ends with an exit code and names something on standard error.
func wantError(t *testing.T, d *harness.Daemon, code int, about string, args ...string) {
	t.Helper()
	if stdout, stderr := runBoth(t, d, code, "", args...); stdout != "" || !strings.Contains(stderr, about) {
		t.Errorf("mortarmq %s prints %q and says, without %q: %s", strings.Join(args, " "), stdout, about, stderr)
	}
}

// hostileText returns lines with every byte but the newline.
func hostileText(lines int) string {
	r := rand.New(rand.NewPCG(3, 5))
	var b strings.Builder
	for range lines {
		for range r.IntN(120) {
			if c := byte(r.IntN(256)); c != '\n' {
				b.WriteByte(c)
			}
		}
		b.WriteByte('\n')
	}
	return b.String()
}

func wantOutput(t *testing.T, got, want string) {
	t.Helper()
	if got != want {
		t.Errorf("output %q, want %q", got, want)
	}
}

// A file goes in line by line, the broker is killed, and the file comes back byte for byte.
func TestCLI_FileComesBackByteForByteAfterKill(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "data")
	d := startIn(t, dir)
	text := hostileText(20_000)
	file := fixture.File(t, "text", text)
	wantOutput(t, run(t, d, 0, "", "topics", "create", "lines", "--partitions", "1"), "created\t1\n")
	run(t, d, 0, "", "pub", "lines", "--file", file)
	half := run(t, d, 0, "", "sub", "lines", "--group", "g", "--count", "7000")

	d.Kill()
	d = startIn(t, dir)
	wantOutput(t, run(t, d, 0, "", "topics", "list"), "lines\t1\tactive\t1\n")
	rest := run(t, d, 0, "", "sub", "lines", "--group", "g", "--exit-empty")
	if half+rest != text {
		t.Errorf("%d + %d bytes came back, want the %d bytes of the file", len(half), len(rest), len(text))
	}
	wantOutput(t, run(t, d, 0, "", "sub", "lines", "--group", "g", "--exit-empty"), "")
	wantOutput(t, run(t, d, 0, "", "groups", "list", "--topic", "lines"), "g\tlines\t0\tempty\n")
	stdout, stderr := runBoth(t, d, 0, "", "leader", "get")
	if stdout != "0\t2\thealthy\n" || !strings.Contains(stderr, "standalone") {
		t.Errorf("leader get prints %q and says %q", stdout, stderr)
	}
	if got := run(t, d, 0, "", "broker", "status"); !strings.HasPrefix(got, "0\t") || strings.Count(got, "\t") != 3 {
		t.Errorf("broker status prints %q", got)
	}
}

// Messages with one key stay in order, whatever else is in the topic.
func TestCLI_OrderPerKey(t *testing.T) {
	t.Parallel()
	d := start(t)
	run(t, d, 0, "", "topics", "create", "events", "--partitions", "8")
	var input strings.Builder
	want := map[string][]string{}
	r := rand.New(rand.NewPCG(1, 9))
	for i := range 10_000 {
		key, value := fmt.Sprintf("user%d", r.IntN(50)), fmt.Sprint(i)
		want[key] = append(want[key], value)
		fmt.Fprintf(&input, "%s:%s\n", key, value)
	}
	run(t, d, 0, input.String(), "pub", "events", "--key-separator", ":")
	out := run(t, d, 0, "", "sub", "events", "--group", "g", "--exit-empty", "--format", `%k:%v\n`)
	got := map[string][]string{}
	for line := range strings.Lines(out) {
		key, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), ":")
		got[key] = append(got[key], value)
	}
	for key := range want {
		if !slices.Equal(got[key], want[key]) {
			t.Errorf("%s: %d values in another order or missing, want %d", key, len(got[key]), len(want[key]))
		}
	}
}

func TestCLI_MissingThingsExitWith4(t *testing.T) {
	t.Parallel()
	d := start(t)
	run(t, d, 0, "", "topics", "create", "gone")
	run(t, d, 0, "", "pub", "gone", "a")
	wantOutput(t, run(t, d, 0, "", "topics", "delete", "gone"), "deleted\n")
	wantOutput(t, run(t, d, 0, "", "topics", "delete", "gone"), "not_found\n")
	run(t, d, 4, "", "pub", "gone", "a")
	run(t, d, 4, "", "sub", "gone", "--group", "g")
	run(t, d, 4, "", "sub", "gone", "--group", "g", "--exit-empty")
	run(t, d, 4, "", "groups", "describe", "g")
	run(t, d, 4, "", "topics", "create", "a..b")
}

// Every file that a broker writes can be printed and is whole, after a kill as after an orderly end; one flipped bit isn't. A kill may
// come in the middle of a write-out, of which the journal has everything: then a segment is empty, or ends inside a record.
func TestCLI_DumpReadsWhatTheBrokerWrites(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "data")
	d := startIn(t, dir)
	run(t, d, 0, "", "topics", "create", "lines", "--partitions", "2")
	run(t, d, 0, hostileText(5_000), "pub", "lines")
	run(t, d, 0, "", "sub", "lines", "--group", "g", "--exit-empty")
	d.Kill()
	damaged, err := exec.CommandContext(t.Context(), site.Program(t, "mortarmq"), "dump", "--check", dir).Output()
	for line := range strings.Lines(string(damaged)) {
		if !strings.Contains(line, "the file ends inside a record") && !strings.Contains(line, "the file is empty") {
			t.Errorf("after a kill (%v): %s", err, line)
		}
	}
	d = startIn(t, dir)
	if err := d.Stop(harness.DefaultStopTimeout); err != nil {
		t.Fatal(err)
	}
	wantOutput(t, run(t, d, 0, "", "dump", "--check", dir), "")
	out := run(t, d, 0, "", "dump", dir)
	for _, want := range []string{"\tsegment\t", "\tindex\t", "\tcheckpoint\t", "\tledger\t", "item=ACK", "\tmetadata_log\t", "mutation=topic_created",
		"\tjournal\t", "\tstart_round\t", "\ttable\t", "\tmark\t", "\tdedup_snapshot\t", "\tproducer\t"} {
		if !strings.Contains(out, want) {
			t.Errorf("dump prints no %q", want)
		}
	}
	if strings.Contains(out, "\tother\t") && !strings.Contains(out, "layout.json") {
		t.Error("dump does not know a file of the broker's")
	}
	segments, err := filepath.Glob(filepath.Join(dir, "topics", "*", "*", "*.mqs"))
	if err != nil || len(segments) != 2 {
		t.Fatalf("segments %v, %v", segments, err)
	}
	b, err := os.ReadFile(segments[0])
	if err != nil {
		t.Fatal(err)
	}
	b[4096+20] ^= 4
	if err := os.WriteFile(segments[0], b, 0o600); err != nil {
		t.Fatal(err)
	}
	out = run(t, d, 1, "", "dump", "--check", dir)
	if !strings.Contains(out, segments[0]+"\t4096\tdamage\t") || !strings.Contains(out, ".mqi\t") {
		t.Errorf("dump of a flipped bit prints %s", out)
	}

	// A journal without its first round has no other one that follows it, and looks unused.
	journals, err := filepath.Glob(filepath.Join(dir, "journal", "*", "*.mmj"))
	if err != nil || len(journals) == 0 {
		t.Fatalf("journal files %v, %v", journals, err)
	}
	for _, name := range journals {
		f, err := os.OpenFile(name, os.O_WRONLY, 0)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := f.WriteAt(make([]byte, 8), 4096); err != nil {
			t.Fatal(err)
		}
		f.Close()
	}
	out = run(t, d, 1, "", "dump", "--check", dir)
	if !strings.Contains(out, "none of the journal's files leads to this one") {
		t.Errorf("dump of a journal without its first round prints %s", out)
	}
}
