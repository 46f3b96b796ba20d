package docs

import (
	"bytes"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

const latencyGuide = "docs/operating/latency.md"

// profileLoad ends with the shell that starts it. It must outlast a slow machine, since an idle broker has no contention.
const profileLoad = "mortarmq bench --rate 2000 --duration 30m --consume >/dev/null 2>&1 &\n"

var fetchProfile = regexp.MustCompile(`(?m)^mortarmq broker get .* > (\w+\.pprof)$`)

// untilSampled repeats a match of fetchProfile until the profile has a sample in the broker's code. One second may
// have no contention.
const untilSampled = `for try in {1..60}; do
  $0
  go tool pprof -traces $1 | grep -q mortarmq/mortarmq/ && break
  test $$try -lt 60
done`

func TestProfiles_CommandsGiveDumpsWithSamples(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("starts brokers")
	}
	// "go tool" would build these during the load. It also ignores GOFLAGS, and would compile the standard library again.
	tools := t.TempDir()
	build := exec.CommandContext(t.Context(), "go", "build", "-o", tools, "cmd/pprof", "cmd/trace")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("building Go's tools: %v\n%s", err, out)
	}
	guide := manual(t)[latencyGuide]
	examples := func(t *testing.T) []block {
		blocks := inSections(t, guide, "take-a-profile", "cpu", "heap", "mutex-and-block")
		replace(t, blocks, "seconds=10", "seconds=1")
		replace(t, blocks, "seconds=2", "seconds=1")
		blocks[1].code = fetchProfile.ReplaceAllString(blocks[1].code, untilSampled)
		// The page opens the trace in a browser.
		return append(blocks, block{lang: "sh", code: "go tool trace -pprof=syscall trace.out > syscall.pprof\n" +
			"go tool pprof -traces syscall.pprof | grep -q mortarmq/mortarmq/\n"})
	}
	run := func(t *testing.T, s *shell, blocks []block) {
		replace(t, blocks, "go tool ", "$GO_TOOLS/")
		s.env = append(s.env, "GO_TOOLS="+tools, "PPROF_TMPDIR="+s.dir)
		s.run(t, slices.Concat([]block{{lang: "sh", code: profileLoad}}, blocks))
	}
	t.Run("open", func(t *testing.T) {
		t.Parallel()
		run(t, withBroker(t), examples(t))
	})
	t.Run("users-and-tls", func(t *testing.T) {
		t.Parallel()
		run(t, withProductionBroker(t), examples(t)[1:]) // the first has no token
	})
}

func TestProfiles_NamedFunctionsExist(t *testing.T) {
	program, err := os.ReadFile(site.Mortard())
	harness.Check(t, err)
	section := underHeading(t, manual(t)[latencyGuide].text, "Take a profile")
	functions := regexp.MustCompile("`([a-z]+\\.(?:\\(\\*\\w+\\)\\.)?\\w+)`").FindAllStringSubmatch(section, -1)
	if len(functions) < 5 {
		t.Fatalf("found only %q", functions)
	}
	for _, m := range functions {
		if !bytes.Contains(program, []byte("/"+m[1]+"\x00")) {
			t.Errorf("%s names the function %s, which the broker does not have", latencyGuide, m[1])
		}
	}
}
