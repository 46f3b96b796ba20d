//go:build interop

package upgrade

import (
	"cmp"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness"
)

// A plant replaces text in the source of a package. The guard's output must then match report.
type plant struct{ pkg, old, new, report string }

// plantings groups the breaks that can share a build without masking each other.
var plantings = []struct {
	name, tests string
	plants      []plant
}{
	{"surfaces", "(GoAPI|Flags|Settings_|CLI_Dump|HTTPAPI|RocketMQ)/NEWEST|Admin/NEWEST/standalone|" +
		"CLI_Output/NEWEST/text/current_CLI_with_current", []plant{
		{"client", `DefaultPort = "7188"`, `DefaultPort = "7187"`, `incompatible change .*client.DefaultPort`},
		{"protocol", `= 0x6009`, `= 0x60F9`, `incompatible change .*protocol.CodeDivergentCommitted`},
		{"cmd/mortarmq", `"force"`, `"forced"`, `mortarmq groups reset --force: missing`},
		{"cmd/internal/exit", `With(Usage,`, `With(Local,`, `exit code 1, want 2`},
		{"cmd/mortarmq", "type topicRow struct {", "type topicRow struct {\nID int `json:\"id\"`", `"topics list": is`},
		{"cmd/mortarmq/internal/dump", `"next_sequence"`, `"next"`, `dump --json.*next_sequence: missing`},
		{"cmd/mortard/internal/config", `"poll_max_wait_ms"`, `"poll_wait_ms"`, `exit code with key poll_max_wait_ms: is "2"`},
		{"cmd/mortard/internal/config", `"./data"`, `"./store"`, `data-dir: is "./store"`},
		{"cmd/mortard/internal/metrics", `"mortarmq_disk_full"`, `"mortarmq_full"`, `metric mortarmq_disk_full: missing`},
		{"cmd/mortarctl", `"etcd-prefix"`, `"etcd-root"`, `mortarctl status --etcd-prefix: missing`},
		{"net/gateway/httpapi", `"GET /connections"`, `"GET /clients"`, `OpenAPI get /connections: missing`},
		{"net/gateway/httpapi", `json:"kept_delayed,`, `json:"kept,`, `OpenAPI .*kept_delayed: missing`},
		{"net/gateway/rocketmq", `"rocketmq-key"`, `"rocketmq-keys"`, `RocketMQ read .*keys: is "array of 0"`},
		{"net/admin", `state("/leader"`, `state("/primary"`, `GET /leader: is "404`},
		{"net/admin", `json:"uptime_s"`, `json:"uptime"`, `GET /broker #0.uptime_s: missing`},
	}},
	{"storage", "SoakData/NEWEST/standalone|Rolling.*UnderLoad/NEWEST/cluster|Finalize_Enables/NEWEST/standalone", []plant{
		{"engine/shard/producer", "ProducerID: s.ProducerID,", "ProducerID: s.ProducerID + 1,", `want deduplicated = true`},
		{"wal/internal/format", "CheckpointVersion = 1", "CheckpointVersion = 2", `checkpoint.mqc has format version 2`},
		{"internal/feature", "if l >= f.Level {", "if true {", `a new feature before finalize: got \{stdout:created`},
	}},
	// The working tree agrees with itself on these, so only a comparison with the release finds them.
	{"formats", "SoakData/NEWEST/standalone|TestAuthFile/NEWEST", []plant{
		{"net/kafka/internal/groups", "&m.InstanceID, &m.ClientID, &m.Host, &m.User, &m.Rack,",
			"&m.Rack, &m.ClientID, &m.Host, &m.User, &m.InstanceID,", `member first #0.RackID: is "string static"`},
		{"cmd/mortard/internal/broker", "append([]byte(rulesRequest), digest[:]...)", "digest[:]", `for different rules`},
	}},
	{"wire", "TestVersion1|TestUnsupportedBrokers", []plant{
		{"net/native", "version == protocol.WireVersion ||", "false ||", `connect to .*UNSUPPORTED_VERSION`},
		{"client/internal/link", "if !info.Features.Has(needed) {", "if false && !info.Features.Has(needed) {",
			`the command line: got \{stdout:created`},
	}},
}

// The guard runs in a child process, whose go commands see the planted breaks through an overlay. The working tree is not changed.
func TestSoakGuard_ReportsPlantedBreaks(t *testing.T) {
	needSource(t, newest)
	for _, p := range plantings {
		t.Run(p.name, func(t *testing.T) {
			tests := strings.ReplaceAll(p.tests, "NEWEST", newest.name)
			guard := exec.CommandContext(t.Context(), os.Args[0], "-test.parallel=8", "-test.run="+tests)
			guard.Env = append(os.Environ(), harness.BinariesVariable+"=",
				"GOFLAGS="+os.Getenv("GOFLAGS")+" -overlay="+writeOverlay(t, p.plants))
			out, err := guard.CombinedOutput()
			if err == nil {
				t.Error("the guard passed")
			}
			for _, plant := range p.plants {
				if !regexp.MustCompile(plant.report).Match(out) {
					t.Errorf("%s with %q: the guard did not report %q", plant.pkg, plant.new, plant.report)
				}
			}
			if t.Failed() {
				t.Logf("the guard's output:\n%s", out)
			}
		})
	}
}

func writeOverlay(t *testing.T, plants []plant) string {
	dir, replace := t.TempDir(), map[string]string{}
	for _, p := range plants {
		files, err := filepath.Glob(filepath.Join(root, p.pkg, "*.go"))
		check(t, err)
		planted := false
		for _, file := range files {
			source, err := os.ReadFile(cmp.Or(replace[file], file))
			check(t, err)
			if strings.HasSuffix(file, "_test.go") || !strings.Contains(string(source), p.old) {
				continue
			}
			planted, replace[file] = true, cmp.Or(replace[file], filepath.Join(dir, strconv.Itoa(len(replace))+".go"))
			check(t, os.WriteFile(replace[file], []byte(strings.ReplaceAll(string(source), p.old, p.new)), 0o600))
		}
		if !planted {
			t.Fatalf("%s no longer contains %q; update the plant", p.pkg, p.old)
		}
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replace})
	check(t, err)
	path := filepath.Join(dir, "overlay.json")
	check(t, os.WriteFile(path, overlay, 0o600))
	return path
}
