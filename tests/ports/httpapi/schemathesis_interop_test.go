//go:build interop

package httpapi

import (
	"encoding/json"
	"flag"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

var (
	schemathesisSeed     = flag.Int("schemathesis.seed", 1, "the seed of the generated requests; 0 picks a fresh one")
	schemathesisExamples = flag.Int("schemathesis.examples", 10, "random requests per operation, and random sequences")
)

// TestSoakSchemathesis has Schemathesis generate valid and invalid requests from the broker's OpenAPI document. No
// response may be a server error or differ from the document. testdata/schemathesis has the checks and the data.
func TestSoakSchemathesis(t *testing.T) {
	t.Parallel()
	install := exec.CommandContext(t.Context(), "../../../tools/deps/schemathesis")
	install.Stderr = os.Stderr
	program, err := install.Output()
	check(t, err)
	dir := t.TempDir() // Python and Hypothesis write their caches beside the hooks
	check(t, os.CopyFS(dir, os.DirFS("testdata/schemathesis")))
	seed := *schemathesisSeed
	if seed == 0 {
		seed = 1 + rand.IntN(1<<30)
	}
	t.Logf("-schemathesis.seed %d -schemathesis.examples %d", seed, *schemathesisExamples)

	token := asRoot.Token
	d := startWithKafka(t, map[string]any{"auth_file": authFile(t, map[string]grants{token: allGrants})})
	api := "http://" + d.AdminAddr + "/api/v1"
	run := exec.CommandContext(t.Context(), strings.TrimSpace(string(program)),
		"--config-file", filepath.Join(dir, "schemathesis.toml"), "run", api+"/openapi.json",
		"--header", "Authorization: Bearer "+token,
		"--seed", strconv.Itoa(seed), "--max-examples", strconv.Itoa(*schemathesisExamples))
	run.Dir = dir
	run.Env = append(os.Environ(), "API_URL="+api, "API_TOKEN="+token, "API_CALLS="+filepath.Join(dir, "calls"),
		"SCHEMATHESIS_HOOKS="+filepath.Join(dir, "hooks.py"), "PYTHONHASHSEED=0", "no_proxy=*")
	if out, err := run.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}

	calls, err := os.ReadFile(filepath.Join(dir, "calls"))
	check(t, err)
	var document struct {
		Paths map[string]map[string]struct{ OperationID string }
	}
	check(t, json.Unmarshal([]byte(callerOf(t, d, token).ok("GET openapi.json", "").body), &document))
	count := map[string]int{}
	for line := range strings.Lines(string(calls)) {
		count[strings.TrimSpace(line)]++
	}
	for _, methods := range document.Paths {
		for _, op := range methods {
			if count[op.OperationID+" 200"] == 0 {
				t.Errorf("%s never succeeded, so its result was not checked: give its inputs examples", op.OperationID)
			}
		}
	}
	t.Logf("%d requests, %d successful", strings.Count(string(calls), "\n"), strings.Count(string(calls), " 200\n"))
}
