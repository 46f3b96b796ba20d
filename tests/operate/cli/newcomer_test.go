package cli

import (
	"bufio"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// What is wrong is said, and what to do about it.
func TestCLI_MistakesAreExplained(t *testing.T) {
	t.Parallel()
	d := start(t)
	run(t, d, 0, "", "topics", "create", "orders", "--partitions", "2")
	run(t, d, 0, "", "groups", "create", "billing", "--topic", "orders", "--lease", "1m")
	wantError(t, d, 4, "topics create", "pub", "missing", "v")
	wantError(t, d, 4, "topics list", "topics", "describe", "missing")
	wantError(t, d, 4, "groups list", "groups", "describe", "missing")
	for _, command := range []string{"list", "export", "redrive"} {
		wantError(t, d, 4, "groups list", "dlq", command, "missing")
	}
	stdout, stderr := runBoth(t, d, 4, "", "groups", "create", "mail", "--topic", "orders", "--ordered", "--retry", "1s,1m")
	if stdout != "" || !strings.Contains(stderr, "delay of 60000 ms in an ordered group") || strings.Contains(stderr, "EXISTS") {
		t.Errorf("an impossible setting prints %q and says %s", stdout, stderr)
	}
	if out := run(t, d, 0, "", "dlq", "list", "billing"); out != "" {
		t.Errorf("a group without dead letters has %q", out)
	}
	stdout, stderr = runBoth(t, d, 4, "", "groups", "create", "billing", "--topic", "orders", "--ordered")
	if stdout != "mismatch\n" || !strings.Contains(stderr, "groups update billing --topic orders") {
		t.Errorf("a mismatch prints %q and says %s", stdout, stderr)
	}
}

// The two ports are easily mistaken for one another.
func TestCLI_TheWrongPortIsNamed(t *testing.T) {
	t.Parallel()
	d := start(t)
	swapped := &harness.Daemon{ClientAddr: d.AdminAddr, AdminAddr: d.ClientAddr}
	wantError(t, swapped, 4, "admin port", "topics", "create", "t")
	wantError(t, swapped, 3, "client port", "topics", "list")
}

func TestCLI_TopicsDescribe(t *testing.T) {
	t.Parallel()
	d := start(t)
	run(t, d, 0, "", "topics", "create", "orders", "--partitions", "2", "--durability", "local")
	run(t, d, 0, "", "pub", "orders", "a", "b", "c", "--partition", "1")
	run(t, d, 0, "", "groups", "create", "billing", "--topic", "orders")
	want := "name\torders\nid\t1\nstate\tactive\npartitions\t2\ndurability\tlocal\ncreated_epoch\t1\n" +
		"partition\t0\t0\t0\t0\npartition\t1\t1\t3\t3\ngroup\tbilling\tempty\t3\t0\n"
	wantOutput(t, run(t, d, 0, "", "topics", "describe", "orders"), want)
	wantOutput(t, run(t, d, 0, "", "groups", "describe", "billing", "--partitions"), "0\t0\t0\t0\t0\n1\t0\t3\t3\t0\n")
	if out := run(t, d, 0, "", "sub", "orders", "--group", "billing", "--count", "1", "--json"); !strings.HasPrefix(out, `{"topic":"orders","partition":1,"sequence":1,`) {
		t.Errorf("sub --json prints %s", out)
	}
}

func TestCLI_GroupsWithMembersAreDeletedByForceOnly(t *testing.T) {
	t.Parallel()
	d := start(t)
	run(t, d, 0, "", "topics", "create", "orders", "--partitions", "1")
	k := consume(t, d, "orders", "billing")
	wantError(t, d, 4, "--force", "groups", "delete", "billing", "--topic", "orders")
	_, stderr := runBoth(t, d, 0, "", "groups", "describe", "billing")
	for _, part := range []string{"1 connected member,", "strategy sticky", "max_attempts 5", "lease_ms 30000"} {
		if !strings.Contains(stderr, part) {
			t.Errorf("describe does not tell %q: %s", part, stderr)
		}
	}
	if out := run(t, d, 0, "", "groups", "describe", "billing", "--settings"); !strings.Contains(out, "lease_ms\t30000\n") {
		t.Errorf("the settings are %s", out)
	}
	wantOutput(t, run(t, d, 0, "", "groups", "delete", "billing", "--topic", "orders", "--force"), "deleted\n")
	for range k.Messages() { // the consumer ends with its group
		t.Error("a message came")
	}
	noAdmin := &harness.Daemon{ClientAddr: d.ClientAddr, AdminAddr: "127.0.0.1:1"}
	wantError(t, noAdmin, 3, "--force", "groups", "delete", "billing", "--topic", "orders")
}

// started is a mortarmq that runs beside the test.
type started struct {
	*exec.Cmd
	stdout io.ReadCloser
	stderr *bufio.Reader
}

func launch(t *testing.T, d *harness.Daemon, args ...string) *started {
	t.Helper()
	args = slices.Concat([]string{noDeadline}, args, []string{"--server", d.ClientAddr, "--admin", d.AdminAddr})
	s := &started{Cmd: exec.CommandContext(t.Context(), site.Program(t, "mortarmq"), args...)}
	stderr, err := s.StderrPipe()
	if err == nil {
		s.stderr = bufio.NewReader(stderr)
		s.stdout, err = s.StdoutPipe()
	}
	if err == nil {
		err = s.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Process.Kill() })
	return s
}

// end waits for the command and returns its exit code and what else it said.
func (s *started) end(t *testing.T) (code int, said string) {
	t.Helper()
	text, err := io.ReadAll(s.stderr)
	if err != nil {
		t.Fatal(err)
	}
	var exit *exec.ExitError
	if err := s.Wait(); err != nil && !errors.As(err, &exit) {
		t.Fatal(err)
	}
	return s.ProcessState.ExitCode(), string(text)
}

// A member for which there is no partition says so, and gets one when it is free.
func TestSub_ASpareMemberSaysThatItWaits(t *testing.T) {
	t.Parallel()
	d := start(t)
	run(t, d, 0, "", "topics", "create", "orders", "--partitions", "1")
	run(t, d, 0, "", "pub", "orders", "a", "b")
	first := launch(t, d, "sub", "orders", "--group", "billing")
	out := bufio.NewReader(first.stdout)
	if line, err := out.ReadString('\n'); err != nil || line != "a\n" {
		t.Fatalf("%q, %v", line, err)
	}
	second := launch(t, d, "sub", "orders", "--group", "billing", "--count", "1")
	if said, err := second.stderr.ReadString('\n'); err != nil || !strings.Contains(said, "spare") {
		t.Fatalf("the spare member says %q, %v", said, err)
	}
	if line, err := out.ReadString('\n'); err != nil || line != "b\n" {
		t.Fatalf("%q, %v", line, err)
	}
	if err := first.Process.Signal(syscall.SIGINT); err != nil {
		t.Fatal(err)
	}
	if code, said := first.end(t); code != 0 || said != "" {
		t.Errorf("after an interrupt: exit code %d, %s", code, said)
	}
	run(t, d, 0, "", "pub", "orders", "c")
	if line, err := bufio.NewReader(second.stdout).ReadString('\n'); err != nil || line != "c\n" {
		t.Errorf("%q, %v", line, err)
	}
	if code, said := second.end(t); code != 0 || said != "" {
		t.Errorf("exit code %d, %s", code, said)
	}
}

// A group that is moved back gets its messages again, also in a member that has printed them already.
func TestSub_PrintsAgainWhatTheGroupIsMovedBackTo(t *testing.T) {
	t.Parallel()
	d := start(t)
	run(t, d, 0, "", "topics", "create", "orders", "--partitions", "1")
	run(t, d, 0, "", "pub", "orders", "a", "b")
	s := launch(t, d, "sub", "orders", "--group", "billing", "--count", "4")
	out := bufio.NewReader(s.stdout)
	for _, want := range []string{"a\n", "b\n"} {
		if line, err := out.ReadString('\n'); err != nil || line != want {
			t.Fatalf("%q, %v", line, err)
		}
	}
	awaitOutput(t, d, "orders\t0\t", "groups", "list")
	wantOutput(t, run(t, d, 0, "", "groups", "reset", "billing", "--topic", "orders", "--to", "earliest", "--force"), "0\t2\t0\n")
	if rest, err := io.ReadAll(out); err != nil || string(rest) != "a\nb\n" {
		t.Errorf("%q, %v", rest, err)
	}
	if code, said := s.end(t); code != 0 || said != "" {
		t.Errorf("exit code %d, %s", code, said)
	}
}

// Who only looks at a topic moves nobody's position and leaves no group, however it ends.
func TestSub_WithoutAGroupLeavesNothingBehind(t *testing.T) {
	t.Parallel()
	d := start(t)
	run(t, d, 0, "", "topics", "create", "orders", "--partitions", "1")
	run(t, d, 0, "", "pub", "orders", "a", "b", "c")
	wantOutput(t, run(t, d, 0, "", "sub", "orders", "--group", "billing", "--count", "1"), "a\n")
	afterAll := time.Now().Add(30 * time.Second).Format(time.RFC3339)
	for from, want := range map[string]string{"earliest": "a\nb\nc\n", "latest": "", "3": "c\n", "1h": "a\nb\nc\n", afterAll: ""} {
		if out := run(t, d, 0, "", "sub", "orders", "--from", from, "--exit-empty"); out != want {
			t.Errorf("from %s: %q, want %q", from, out, want)
		}
	}
	s := launch(t, d, "sub", "orders", "--from", "2")
	if line, err := bufio.NewReader(s.stdout).ReadString('\n'); err != nil || line != "b\n" {
		t.Fatalf("%q, %v", line, err)
	}
	if err := s.Process.Signal(syscall.SIGINT); err != nil {
		t.Fatal(err)
	}
	if code, said := s.end(t); code != 0 || said != "" {
		t.Errorf("after an interrupt: exit code %d, %s", code, said)
	}
	wantError(t, d, 4, "topics create missing", "sub", "missing")
	wantOutput(t, run(t, d, 0, "", "groups", "list"), "billing\torders\t2\tempty\n")
}

// --from is for new groups: one that exists goes on, and says why.
func TestSub_FromIsForNewGroups(t *testing.T) {
	t.Parallel()
	d := start(t)
	run(t, d, 0, "", "topics", "create", "orders", "--partitions", "1")
	run(t, d, 0, "", "pub", "orders", "a", "b", "c", "d")
	sub := []string{"sub", "orders", "--group", "billing", "--count", "1", "--from", "2"}
	for _, c := range []struct{ out, says string }{{"b\n", ""}, {"c\n", "groups reset billing --topic orders --to '2'"}} {
		stdout, stderr := runBoth(t, d, 0, "", sub...)
		if stdout != c.out || !strings.Contains(stderr, c.says) || (stderr == "") != (c.says == "") {
			t.Errorf("it prints %q and says %q, want %q and %q", stdout, stderr, c.out, c.says)
		}
	}
	if stdout, stderr := runBoth(t, d, 0, "", "sub", "orders", "--group", "billing", "--count", "1"); stdout != "d\n" || stderr != "" {
		t.Errorf("without --from it prints %q and says %q", stdout, stderr)
	}
}

// As in `mortarmq sub ... | head -1`: no complaint, no member left behind, and what was not read comes again.
func TestSub_AReaderThatHasSeenEnoughEndsIt(t *testing.T) {
	t.Parallel()
	d := start(t)
	run(t, d, 0, "", "topics", "create", "lines", "--partitions", "1")
	run(t, d, 0, hostileText(20_000), "pub", "lines")
	s := launch(t, d, "sub", "lines", "--group", "g")
	if _, err := s.stdout.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	if err := s.stdout.Close(); err != nil {
		t.Fatal(err)
	}
	if code, said := s.end(t); code != 1 || said != "" {
		t.Errorf("exit code %d, it says %q", code, said)
	}
	awaitNoOutput(t, d, "groups", "describe", "g")
}

// What can't be delivered is said, and the rest is delivered.
func TestSub_ADamagedPartitionIsNamed(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	d := startIn(t, dir)
	run(t, d, 0, "", "topics", "create", "orders", "--partitions", "2")
	run(t, d, 0, "", "pub", "orders", "--partition", "0", "a")
	if err := d.Stop(harness.DefaultStopTimeout); err != nil {
		t.Fatal(err)
	}
	segments, err := filepath.Glob(filepath.Join(dir, "topics", "*", "0", "*.mqs"))
	if err != nil || len(segments) != 1 {
		t.Fatalf("segments %v, %v", segments, err)
	}
	if err := os.Truncate(segments[0], 4096); err != nil {
		t.Fatal(err)
	}
	d = startIn(t, dir)
	s := launch(t, d, "sub", "orders", "--group", "billing", "--count", "1")
	if said, err := s.stderr.ReadString('\n'); err != nil || !strings.Contains(said, "partition 0 can't be read from sequence 1 on: its files are damaged") {
		t.Fatalf("it says %q, %v", said, err)
	}
	run(t, d, 0, "", "pub", "orders", "--partition", "1", "b")
	if line, err := bufio.NewReader(s.stdout).ReadString('\n'); err != nil || line != "b\n" {
		t.Errorf("%q, %v", line, err)
	}
	if code, said := s.end(t); code != 0 || said != "" {
		t.Errorf("exit code %d, %s", code, said)
	}
}

// A topic's settings can be changed, and dead letters have a retention of their own.
func TestCLI_TopicsSet(t *testing.T) {
	t.Parallel()
	d := start(t)
	run(t, d, 0, "", "topics", "create", "orders", "--partitions", "1", "--retention", "7d")
	if stdout, stderr := runBoth(t, d, 4, "", "topics", "create", "orders", "--retention", "8d"); stdout != "mismatch\t1\n" || !strings.Contains(stderr, "topics update") {
		t.Errorf("another retention: %q, %s", stdout, stderr)
	}
	wantError(t, d, 2, "--retention", "topics", "set", "orders", "--retention", "long")
	wantError(t, d, 2, "requires --retention", "topics", "set", "$dlq.x", "--retention-unread", "keep")
	wantError(t, d, 4, "retention_ms is 10", "topics", "set", "orders", "--retention", "10ms")
	wantError(t, d, 4, "no topic", "topics", "set", "missing", "--retention", "8d")
	wantOutput(t, run(t, d, 0, "", "topics", "set", "orders", "--retention", "36h", "--retention-bytes", "1000000", "--retention-unread", "delete"), "set\n")
	if out := run(t, d, 0, "", "topics", "describe", "orders"); !strings.Contains(out, "retention_ms\t129600000\nretention_bytes\t1000000\nretention_unread\tdelete\n") {
		t.Errorf("describe prints %s", out)
	}
	run(t, d, 0, "", "topics", "set", "orders")
	if out := run(t, d, 0, "", "topics", "describe", "orders"); strings.Contains(out, "retention") {
		t.Errorf("describe prints %s", out)
	}
}
