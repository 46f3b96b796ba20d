package web

import (
	"crypto/sha256"
	"fmt"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/fixture"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestDeadLetters_NeedTheGrantForTheirSourceTopic(t *testing.T) {
	t.Parallel()
	users := fmt.Sprintf(`{"users": [
		{"name": "root", "token_digests": ["%x"], "admin": ["*"], "publish": ["*"], "consume": ["*"]},
		{"name": "worker", "token_digests": ["%x"], "consume": ["orders", "$dlq.billing"]}]}`,
		sha256.Sum256([]byte("root")), sha256.Sum256([]byte("worker")))
	file := fixture.File(t, "users.json", users)
	f := site.Start(t, site.Options{
		WebSocket: true, Config: map[string]any{"auth_file": file}, Admin: harness.AdminAccess{Token: "root"},
	})
	runScript(t, "letters.mjs", wsURL(f.Nodes[0]))
}
