package main

import (
	"os"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/testkit/fixture"
)

func TestGroupsDescribe_OnATerminalIsOneResult(t *testing.T) {
	t.Setenv(invocation.EnvAdmin, startAdmin(t))
	describe := func(args string) string {
		var stderr fixture.Buffer
		shown := onTerminal(t, func(terminal *os.File) {
			code := run(t.Context(), strings.Fields("groups describe billing "+args), nil, terminal, &stderr)
			if code != exit.OK || stderr.String() != "" {
				t.Errorf("%s: exit code %d, and on standard error: %s", args, code, stderr.String())
			}
		})
		return strings.ReplaceAll(shown, "\r", "")
	}
	const overview = `Group "billing" of topic "orders" is stable: ` +
		`1 connected member, total lag 22, at most 17 in a partition
Messages: 2 in flight, 0 waiting
Settings: max_attempts 5, retry_delays_ms 1000,5000, strategy sticky

PARTITION  ACKNOWLEDGED UP TO  END  LAG  MEMBER  CONNECTED FROM
0          3                   20   17   41      10.0.0.7:4711
1          7                   12   5    -       -
`
	if got := describe("--topic orders --partitions"); got != overview {
		t.Errorf("with --partitions:\n%s", got)
	}
	if got := describe("--topic orders"); !strings.HasPrefix(got, overview+"\nMEMBER ") {
		t.Errorf("with members:\n%s", got)
	}
	if got := describe("--topic events"); !strings.Contains(got, "0 connected members") {
		t.Errorf("without members:\n%s", got)
	}
	if got := describe("--topic orders --json"); !strings.Contains(got, `"max_attempts"`) {
		t.Errorf("with --json:\n%s", got)
	}
	if got := describe("--topic events --json"); !strings.Contains(got, `"total_lag"`) {
		t.Errorf("with --json and without members:\n%s", got)
	}
}
