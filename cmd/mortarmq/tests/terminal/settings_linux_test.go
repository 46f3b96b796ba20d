package terminal

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/cmd/internal/cli/clitest"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestMain(m *testing.M) { site.Main(m) }

// operator runs commands on a terminal.
type operator struct {
	t      *testing.T
	broker *harness.Daemon
}

// answer runs a command, types the answer, and returns both output streams. The exit code must be code.
func (o operator) answer(answer, command string, code int) string {
	o.t.Helper()
	keyboard, terminal := clitest.OpenTerminal(o.t)
	fmt.Fprintln(keyboard, answer)
	args := append(strings.Fields(command),
		"--server", o.broker.ClientAddr, "--admin", o.broker.AdminAddr, "--timeout", await.Limit.String())
	cmd := exec.CommandContext(o.t.Context(), site.Program(o.t, "mortarmq"), args...)
	cmd.Stdin = terminal
	output, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != code {
		o.t.Fatalf("mortarmq %s: %v, want exit code %d: %s", command, err, code, output)
	}
	return string(output)
}

// decline is answer for an operator who agrees to nothing. The output must contain want.
func (o operator) decline(command string, code int, want string) {
	o.t.Helper()
	if output := o.answer("n", command, code); !strings.Contains(output, want) {
		o.t.Errorf("mortarmq %s: got %q, want %q in it", command, output, want)
	}
}

func TestSettings_AskBeforeMessagesCanBeLostOrReordered(t *testing.T) {
	o := operator{t, site.Start(t, site.Options{}).Broker()}
	o.answer("", "topics create t --partitions 1", exit.OK)
	o.answer("", "pub t first second --key k --tag x", exit.OK)
	o.answer("", "groups create g --topic t --lease 1m", exit.OK)
	o.answer("", "groups create o --topic t --ordered --lease 1m", exit.OK)
	for command, effect := range map[string]string{
		"topics update t --durability memory":       "a crash can lose it",
		"topics update t --retention 7d":            "More can be lost later",
		"groups update g --topic t --tags x":        "will skip messages with other tags",
		"groups update o --topic t --ordered=false": "will no longer be ordered",
		"groups set o --topic t":                    "--lease is omitted, so it would return to its default",
		"topics update t --compact":                 "does not count what compaction removes",
		"topics set t --compact":                    "does not count what compaction removes",
		"groups update g --topic t --tags y":        "will skip 2 unfinished messages",
		"groups set g --topic t --tags y":           "will skip 2 unfinished messages",
	} {
		o.decline(command, exit.Local, effect)
		o.decline(command+" --dry-run", exit.OK, effect)
	}
	o.decline("groups update missing --topic t --tags y", exit.Refused, "missing")
	o.decline("groups set g --topic t --max-rate 1/s", exit.Refused, "not a work queue")

	// These can lose nothing, so nothing is asked.
	o.decline("groups update o --topic t --lease 2m", exit.OK, "updated")
	o.decline("groups set g --topic t --max-attempts 3", exit.OK, "set")
	o.decline("topics update t --index", exit.OK, "updated")
	o.decline("sub t --group g --count 1", exit.OK, "first")

	o.decline("topics update t --compact --yes", exit.OK, "updated")
	o.answer("y", "groups update g --topic t --tags y", exit.OK)
	if output := o.answer("", "sub t --group g --exit-empty", exit.OK); strings.Contains(output, "second") {
		t.Errorf("the confirmed tags were not applied: %q", output)
	}
}
