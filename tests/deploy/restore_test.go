//go:build interop

package deploy

import (
	"regexp"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/doctest"
)

var shellBlock = regexp.MustCompile("(?s)```sh\n(.*?)```")

// commands returns the sh blocks of the section of an operating page whose heading starts with a text.
func commands(t *testing.T, page, heading string) (blocks []string) {
	t.Helper()
	_, section, found := strings.Cut(readFile(t, doctest.Root(t), "docs", "operating", page), "\n## "+heading)
	if !found {
		t.Fatalf("%s has no section %q", page, heading)
	}
	section, _, _ = strings.Cut(section, "\n## ")
	for _, m := range shellBlock.FindAllStringSubmatch(section, -1) {
		blocks = append(blocks, m[1])
	}
	return blocks
}

// restoreOnANewHost runs the script install on two hosts. It backs up the first, and follows the manual to restore that
// on the second, where no broker has run.
func restoreOnANewHost(t *testing.T, install string) {
	n := newNetwork(t, "old", "new")
	old, fresh := n.hosts["old"], n.hosts["new"]
	old.run(install)
	old.run(`systemctl enable --now mortarmq
		mortarmq topics create orders --partitions 1
		seq 1000 | mortarmq pub orders
		mortarmq sub orders --group billing --count 400
		mortarmq backup backup`)

	fresh.run(install)
	fresh.run("runuser -u mortarmq -- mortarmq doctor /var/lib/mortarmq --duration 100ms")
	old.run("scp -r backup root@new:/var/backup")
	restore := strings.NewReplacer("/backup/mortarmq", "/var/backup", "sudo -u mortarmq", "runuser -u mortarmq --")
	fresh.run("chown -R mortarmq /var/backup\n" + restore.Replace(commands(t, "backup.md", "Restore\n")[0]))
	fresh.run(`systemctl enable --now mortarmq
		mortarmq sub orders --group billing --exit-empty | cmp - <(seq 401 1000)
		mortarmq sub orders --group all --exit-empty | cmp - <(seq 1000)`)
}
