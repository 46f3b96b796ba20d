//go:build interop

package kafka

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// python is the interpreter that sees Debian's packages.
const python = "/usr/bin/python3"

func TestSoakFailover_TwentyLeaderKills(t *testing.T) {
	t.Parallel()
	surviveLeaderKills(t, 20)
}

// The quick starts of the guide are the tests of kcat, confluent-kafka-python and KafkaJS. Each runs twice in a group and must print exactly
// its "# =>" lines, so a commit that is lost or ignored shows.
func TestInteropGuide_QuickStarts(t *testing.T) {
	t.Parallel()
	modules, err := filepath.Abs(filepath.Join(root, ".bin/node_modules"))
	check(t, err)
	fence, expected := regexp.MustCompile("(?ms)^```(\\w+) ?(\\S*)\n(.*?)^```"), regexp.MustCompile(`(?m)^# => (.*\n)`)
	for section, page := range map[string]string{
		"kcat": "kafka.md", "Python": "kafka.md", "Node.js": "kafka.md", "Delay a job with KafkaJS": "nodejs.md",
	} {
		t.Run(section, func(t *testing.T) {
			t.Parallel()
			guide, err := os.ReadFile(filepath.Join(root, "docs/clients", page))
			check(t, err)
			b, dir := startBroker(t, nil), t.TempDir()
			b.createTopic("visits", 1)
			check(t, os.Symlink(modules, filepath.Join(dir, "node_modules")))
			check(t, os.Symlink(python, filepath.Join(dir, "python3")))
			_, text, _ := strings.Cut(string(guide), "\n## "+section+"\n")
			text, _, _ = strings.Cut(text, "\n## ")
			var script, want string
			for _, m := range fence.FindAllStringSubmatch(strings.ReplaceAll(text, "127.0.0.1:9092", b.addr), -1) {
				if m[1] == "sh" {
					script += m[3]
				} else {
					check(t, os.WriteFile(filepath.Join(dir, m[2]), []byte(m[3]), 0o600))
				}
			}
			for _, m := range expected.FindAllStringSubmatch(script, -1) {
				want += m[1]
			}
			cmd := exec.CommandContext(b.ctx, "bash", "-euo", "pipefail", "-c", script)
			cmd.Dir = dir
			bin := filepath.Dir(site.Program(t, "mortarmq"))
			cmd.Env = append(os.Environ(), "PATH="+dir+":"+bin+":"+os.Getenv("PATH"),
				"MORTAR_SERVER="+b.Addrs(), "MORTAR_ADMIN="+b.AdminAddrs())
			if got := output(t, cmd); want == "" || !slices.Equal(strings.Fields(got), strings.Fields(want)) {
				t.Errorf("the quick start printed\n%s\nwant\n%s", got, want)
			}
		})
	}
}

func TestInteropKcat_CodecsAndMembership(t *testing.T) {
	t.Parallel()
	for codec, setting := range map[string]string{
		"gzip": "partition.assignment.strategy=roundrobin", "snappy": "partition.assignment.strategy=cooperative-sticky",
		"lz4": "group.instance.id=host-1", "zstd": "check.crcs=true",
	} {
		t.Run(codec, func(t *testing.T) {
			t.Parallel()
			b := startBroker(t, nil)
			b.createTopic("orders", 3)
			for round := range 2 {
				var lines strings.Builder
				for i := range 500 {
					fmt.Fprintf(&lines, "round %d, line %d\n", round, i)
				}
				produce := exec.CommandContext(b.ctx, "kcat", "-b", b.addr, "-P", "-t", "orders", "-k", "one", "-z", codec, "-X", "enable.idempotence=true")
				produce.Stdin = strings.NewReader(lines.String())
				output(t, produce)
				got := output(t, exec.CommandContext(b.ctx, "kcat", "-b", b.addr, "-X", "auto.offset.reset=earliest", "-X", setting, "-e", "-G", "billing", "orders"))
				if got != lines.String() {
					t.Fatalf("round %d consumed:\n%s", round, got)
				}
			}
		})
	}
}

// kafka-python uses the oldest request versions of all the clients.
func TestInteropKafkaPython_ProduceConsumeCommitAndResume(t *testing.T) {
	t.Parallel()
	b := startBroker(t, nil)
	b.createTopic("orders", 3)
	for _, word := range []string{"one", "two"} {
		if got := output(t, exec.CommandContext(b.ctx, python, "testdata/roundtrip.py", b.addr, word)); got != word+"\n" {
			t.Fatalf("consumed %q, want %q", got, word)
		}
	}
}
