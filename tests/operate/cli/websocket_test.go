package cli

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// client/web works against a real broker, and together with clients over TCP. It takes Node.js.
func TestWebSocket_AClientInJavaScriptPublishesAndConsumes(t *testing.T) {
	t.Parallel()
	const token = "a token"
	digest := sha256.Sum256([]byte(token))
	addr := harness.LastingAddr()
	cmd, err := harness.JavaScript(t.Context(), filepath.Join("testdata", "websocket.mjs"), "ws://"+addr, token)
	if errors.Is(err, exec.ErrNotFound) {
		t.Skip("there is no Node.js here to run client/web with")
	} else if err != nil {
		t.Fatal(err)
	}
	d := site.Start(t, site.Options{Config: site.Config{
		"listen_ws": addr, "auth_token_digests": []string{hex.EncodeToString(digest[:])},
	}}).Broker()
	run(t, d, 0, "", "topics", "create", "chores", "--partitions", "1", "--token", token)
	run(t, d, 0, "", "groups", "create", "slow", "--topic", "chores", "--lease", "4s", "--token", token)
	out, err := cmd.CombinedOutput()
	if err != nil || !strings.Contains(string(out), "all is well") {
		t.Fatalf("%v\n%s", err, out)
	}
	if got := run(t, d, 0, "", "sub", "orders", "--group", "other", "--exit-empty", "--token", token); strings.Count(got, "\n") != 602 {
		t.Errorf("%d messages arrive over TCP", strings.Count(got, "\n"))
	}
}
