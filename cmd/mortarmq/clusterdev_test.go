//go:build linux

package main

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/internal/testkit/fixture"
)

func TestClusterDev_ANodeThatDoesNotStartEndsItWithItsLog(t *testing.T) {
	temp := t.TempDir()
	t.Setenv("TMPDIR", temp)
	r := mortarmq(t, "", "cluster", "dev", "--port", "0", "--mortard", fixture.Script(t, "echo bad luck >&2; exit 3"))
	if r.code != exit.Local || !strings.Contains(r.stderr, "did not start: exit status 3") || !strings.Contains(r.stderr, "bad luck") {
		t.Errorf("exit code %d, %s", r.code, r.stderr)
	}
	if left, err := os.ReadDir(temp); err != nil || len(left) > 0 {
		t.Errorf("%v is left, %v", left, err)
	}
}

func TestClusterDev_NamesWhatIsInTheWay(t *testing.T) {
	sleeping := fixture.Script(t, "exec sleep 60")
	r := mortarmq(t, "", "cluster", "dev", "--port", "65520", "--mortard", sleeping)
	if r.code != exit.Usage || !strings.Contains(r.stderr, "--port") {
		t.Errorf("a port that is too high: exit code %d, %s", r.code, r.stderr)
	}
	r = mortarmq(t, "", "cluster", "dev", "--port", "0", "--mortard", filepath.Join(t.TempDir(), "mortard"))
	if r.code != exit.Usage || !strings.Contains(r.stderr, "--mortard") {
		t.Errorf("no such program: exit code %d, %s", r.code, r.stderr)
	}
	taken := t.TempDir()
	if err := os.Mkdir(filepath.Join(taken, "journal"), 0o750); err != nil {
		t.Fatal(err)
	}
	r = mortarmq(t, "", "cluster", "dev", "--port", "0", "--mortard", sleeping, "--dir", taken)
	if r.code != exit.Usage || !strings.Contains(r.stderr, "the data directory of a broker") {
		t.Errorf("a broker's data directory: exit code %d, %s", r.code, r.stderr)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	_, port, _ := net.SplitHostPort(l.Addr().String())
	r = mortarmq(t, "", "cluster", "dev", "--port", port, "--mortard", sleeping)
	if want := map[bool]int{true: exit.Usage, false: exit.Local}[len(port) == 5 && port > "65513"]; r.code != want || !strings.Contains(r.stderr, "--port") {
		t.Errorf("a port that is taken: exit code %d, %s", r.code, r.stderr)
	}
}
