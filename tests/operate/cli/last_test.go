package cli

import (
	"bufio"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestCLI_LastPrintsTheNewestMessagesOfAllPartitions(t *testing.T) {
	t.Parallel()
	d := start(t)
	do := func(args string) string {
		t.Helper()
		return run(t, d, 0, "", strings.Fields(args)...)
	}
	do("topic create t -p 4")
	wantOutput(t, do("sub t -l 3 -e"), "")
	for i, partition := range []string{"0", "1", "2", "0", "0", "1"} {
		do("pub t -p " + partition + " -H n=" + strconv.Itoa(i) + " m" + strconv.Itoa(i))
		time.Sleep(2 * time.Millisecond) // timestamps order the partitions
	}
	wantOutput(t, do("sub t -l 4 -e"), "m2\nm3\nm4\nm5\n")
	wantOutput(t, do("sub t -l 100 -e -f %{n}"), "012345")
	wantOutput(t, do("sub t -l 2 -e -p 1 -f %h;"), "n=1;n=5;")
	wantOutput(t, do("sub t -l 0 -e"), "")
	do("topics purge t -p 0")
	wantOutput(t, do("sub t -l 3 -e"), "m1\nm2\nm5\n")

	follow := exec.CommandContext(t.Context(), site.Program(t, "mortarmq"), "sub", "t", "-l", "1", "-n", "2",
		"-s", d.ClientAddr)
	out, err := follow.StdoutPipe()
	harness.Check(t, err)
	harness.Check(t, follow.Start())
	lines := bufio.NewScanner(out)
	lines.Scan()
	wantOutput(t, lines.Text(), "m5")
	do("pub t -p 3 new")
	lines.Scan()
	wantOutput(t, lines.Text(), "new")
	harness.Check(t, follow.Wait())
}
