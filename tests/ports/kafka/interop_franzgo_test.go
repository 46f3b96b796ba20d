//go:build interop

package kafka

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

const franzGoModule = "github.com/twmb/franz-go"

func TestSoakFranzGo_OwnGroupETL(t *testing.T) {
	t.Parallel()
	source, modfile := editableFranzGo(t)
	commitBeforeRebalancing(t, filepath.Join(source, "pkg/kgo/group_test.go"))
	runFranzGoTest(t, startBroker(t, nil).addr, "TestGroupETL", "-modfile="+modfile)
}

func TestSoakFranzGo_OwnTxnETL(t *testing.T) {
	runFranzGoTest(t, startBroker(t, nil).addr, "TestTxnEtl")
}

// runFranzGoTest runs one of franz-go's integration tests against a broker.
func runFranzGoTest(t *testing.T, addr, name string, buildFlags ...string) {
	t.Helper()
	args := append([]string{"test", "-count=1", "-vet=off", "-v", "-run", "^" + name + "$"}, buildFlags...)
	cmd := exec.CommandContext(longContext(t), "go", append(args, franzGoModule+"/pkg/kgo")...)
	cmd.Env = append(os.Environ(), "KGO_SEEDS="+addr, "KGO_TEST_RF=1", "KGO_TEST_RECORDS=20000", "KGO_LOG_LEVEL=none")
	raw, err := cmd.CombinedOutput()
	// The many lines about cleaning up would hide the reason for a failure.
	out := regexp.MustCompile(`(?im)^(=== |.*deleting (group|topic) |.* completed in ).*\n`).ReplaceAll(raw, nil)
	if err != nil || !strings.Contains(string(out), "--- PASS: "+name+"/") {
		t.Fatalf("%s did not pass: %v\n%s", name, err, out)
	}
	t.Logf("%s", out)
}

// editableFranzGo returns a temporary copy of the franz-go module, and a go.mod file that selects it.
func editableFranzGo(t *testing.T) (source, modfile string) {
	t.Helper()
	dir := t.TempDir()
	source, modfile = filepath.Join(dir, "franz-go"), filepath.Join(dir, "go.mod")
	cached := output(t, exec.CommandContext(t.Context(), "go", "list", "-m", "-f", "{{.Dir}}", franzGoModule))
	check(t, os.CopyFS(source, os.DirFS(strings.TrimSpace(cached))))
	output(t, exec.CommandContext(t.Context(), "cp", "go.mod", "go.sum", dir))
	output(t, exec.CommandContext(t.Context(), "go", "mod", "edit", "-replace", franzGoModule+"="+source, modfile))
	return source, modfile
}

// commitBeforeRebalancing removes a race from TestGroupETL without changing its checks. A member that is about to quit
// allows a rebalance before its last commit, and does not commit on revocation. If the rebalance wins, the next owner
// rightly reads those records again and the test fails, with Apache Kafka too.
func commitBeforeRebalancing(t *testing.T, path string) {
	t.Helper()
	text, err := os.ReadFile(path)
	check(t, err)
	allowThenCommit := regexp.MustCompile(`(?s)(\t\tcl\.AllowRebalance\(\)\n)(\t\t// If we etl.*?\n\t\t}\n)`)
	if n := len(allowThenCommit.FindAll(text, -1)); n != 1 {
		t.Fatalf("%s matches in %d places, want 1; check whether this franz-go version still has the race", path, n)
	}
	check(t, os.WriteFile(path, allowThenCommit.ReplaceAll(text, []byte("$2$1")), 0o600))
}
