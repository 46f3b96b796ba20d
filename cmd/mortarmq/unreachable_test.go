package main

import (
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/tests/harness"
)

func TestRun_AClusterThatIsDownGivesTheCauseOnce(t *testing.T) {
	addrs := []string{harness.LastingAddr(), harness.LastingAddr(), harness.LastingAddr()}
	list := strings.Join(addrs, ",")
	for _, args := range []string{"topics list", "groups describe g", "pub t v", "topics create t"} {
		r := mortarmq(t, "", append(strings.Fields(args), "--server", list, "--admin", list)...)
		r.want(t, exit.Unreachable, "")
		for _, once := range append([]string{"connection refused", "Set the address"}, addrs...) {
			if strings.Count(r.stderr, once) != 1 {
				t.Errorf("%s: want %q once in %s", args, once, r.stderr)
			}
		}
	}
}
