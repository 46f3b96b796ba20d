package cli

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness"
)

// startQueue starts a broker with a topic t of one partition that holds the lines, and a group w with these settings.
func startQueue(t *testing.T, lines string, settings ...string) *harness.Daemon {
	t.Helper()
	d := start(t)
	run(t, d, 0, "", "topics", "create", "t", "--partitions", "1")
	run(t, d, 0, "", append([]string{"groups", "create", "w", "--topic", "t", "--retry", "10ms"}, settings...)...)
	run(t, d, 0, lines, "pub", "t")
	return d
}

func worker(script string, flags ...string) []string {
	return append([]string{"sub", "t", "--group", "w", "--exec", script}, flags...)
}

const echoJob = `echo "$(cat)/$MORTARMQ_ATTEMPT"`

// waitFile returns a shell command that blocks until release is called.
func waitFile(t *testing.T) (script string, release func()) {
	path := filepath.Join(t.TempDir(), "released")
	return fmt.Sprintf("until [ -e %q ]; do sleep 0.05; done", path), func() {
		if err := os.WriteFile(path, nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func wantLine(t *testing.T, r *bufio.Reader, text string) {
	t.Helper()
	if line, err := r.ReadString('\n'); err != nil || !strings.Contains(line, text) {
		t.Fatalf("read %q, %v; want a line with %q", line, err, text)
	}
}

func TestExec_OnlySuccessAcknowledges(t *testing.T) {
	t.Parallel()
	d := startQueue(t, "ok\ncrash\npoison\nlast\n", "--ordered", "--max-attempts", "2")
	script := `job=$(cat)/$MORTARMQ_ATTEMPT; echo $job; case $job in crash/1) kill -9 $$;; poison/*) exit 7;; esac`
	wantOutput(t, wantNote(t, d, "exit status 7", worker(script, "--exit-empty")...), "ok/1\ncrash/1\ncrash/2\npoison/1\npoison/2\nlast/1\n")

	run(t, d, 0, run(t, d, 0, "", "dlq", "export", "w"), "pub", "t", "--format", "json")
	wantOutput(t, run(t, d, 0, "", worker(echoJob, "--exit-empty")...), "poison/1\n")
}

func TestExec_MessagesStayData(t *testing.T) {
	t.Parallel()
	d := startQueue(t, "")
	const text = "'\"; echo a $(echo b) `echo c`\n"
	run(t, d, 0, "", "pub", "t", "--key", text, text)
	large := strings.Repeat("x", 1<<20)
	run(t, d, 0, "\x00:\x00\xff"+large+"\nunread:"+large, "pub", "t", "--key-separator", ":")
	script := `printf '%s|' "$MORTARMQ_TOPIC $MORTARMQ_GROUP $MORTARMQ_PARTITION $MORTARMQ_SEQUENCE" "${MORTARMQ_KEY-$MORTARMQ_KEY_BASE64}"; cat`
	if got := run(t, d, 0, "", worker(script, "--count", "2")...); got != "t w 0 1|"+text+"|"+text+"t w 0 2|AA==|\x00\xff"+large {
		t.Errorf("%d bytes of output: %.200q", len(got), got)
	}
	wantOutput(t, run(t, d, 0, "", worker("echo $MORTARMQ_KEY", "--exit-empty")...), "unread\n")
}

func TestExec_RunsConcurrentlyAndStopsAtTheCount(t *testing.T) {
	t.Parallel()
	d := startQueue(t, "x\nx\nx\nx\nx\n")
	wait, release := waitFile(t)
	s := launch(t, d, worker("echo started; "+wait, "--concurrency", "4", "--count", "3")...)
	out := bufio.NewReader(s.stdout)
	for range 3 {
		wantLine(t, out, "started")
	}
	release()
	rest, _ := io.ReadAll(out)
	if code, said := s.end(t); code != 0 || len(rest) > 0 {
		t.Fatalf("exit code %d, further output %q: %s", code, rest, said)
	}
	wantOutput(t, run(t, d, 0, "", worker(echoJob, "--exit-empty")...), "x/1\nx/1\n")
}

func TestExec_JobOutlastsItsLeaseAndAnInterrupt(t *testing.T) {
	t.Parallel()
	d := startQueue(t, "long\nnext\n", "--lease", "6s")
	wait, release := waitFile(t)
	s := launch(t, d, worker("echo started; sleep 7; "+wait)...)
	wantLine(t, bufio.NewReader(s.stdout), "started")
	s.Process.Signal(os.Interrupt)
	wantLine(t, s.stderr, "waiting for 1 running command")
	release()
	if code, said := s.end(t); code != 0 {
		t.Fatalf("exit code %d: %s", code, said)
	}
	wantOutput(t, run(t, d, 0, "", worker(echoJob, "--exit-empty")...), "next/1\n")
}

// The output pipe only closes when the job's children are gone too.
func TestExec_NoProcessSurvivesATimeoutOrItsWorker(t *testing.T) {
	t.Parallel()
	const stubborn = `(trap '' TERM; echo started >&2; sleep 120; echo survived) & wait`
	d := startQueue(t, "x\n", "--max-attempts", "1")
	wantOutput(t, wantNote(t, d, "exceeded --exec-timeout", worker(stubborn, "--exec-timeout", "200ms", "--exit-empty")...), "")
	waitDLQ(t, d, "t", "w", 1)

	run(t, d, 0, "", "pub", "t", "y")
	s := launch(t, d, worker(stubborn)...)
	wantLine(t, s.stderr, "started")
	s.Process.Kill()
	rest, _ := io.ReadAll(s.stdout)
	wantOutput(t, string(rest), "")
	s.end(t)
	if g, err := d.GroupStats("t", "w"); err != nil || g.Acknowledged != 0 {
		t.Errorf("%+v, %v; want nothing acknowledged", g, err)
	}
}

func TestExec_ClosedOutputStopsTheWorkerWithoutFailingJobs(t *testing.T) {
	t.Parallel()
	d := startQueue(t, "a\nb\n", "--max-attempts", "1")
	s := launch(t, d, worker("yes", "--exit-empty")...)
	s.stdout.Close()
	if code, said := s.end(t); code != 1 || said != "" {
		t.Fatalf("exit code %d: %s", code, said)
	}
	wantOutput(t, run(t, d, 0, "", worker(echoJob, "--exit-empty")...), "a/1\nb/1\n")
}
