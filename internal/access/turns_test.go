package access

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testissuer"
)

func TestOIDC_OnlyCallersThatMayWaitTakeTurnsToCheckSignatures(t *testing.T) {
	t.Parallel()
	id := testissuer.New(t)
	c := New(Options{Rules: new(Rules), Logger: slog.New(slog.DiscardHandler)})
	w := watcher{c: c, path: filepath.Join(t.TempDir(), "users.json")}
	os.WriteFile(w.path, id.AuthFile(testissuer.User("shop", `"publish": ["a"]`)), 0o600)
	w.poll()
	go c.Run(t.Context(), "")
	for range cap(c.oidc.verifying) {
		c.oidc.verifying <- struct{}{}
	}
	token := []byte(id.Token("shop", time.Hour))
	await.Until(t, "an event loop's login succeeds without a turn", func() error {
		_, err := c.Login(token, Origin{})
		return err
	})
	result := make(chan error, 1)
	go func() {
		_, err := c.AwaitLogin(t.Context(), token, Origin{})
		result <- err
	}()
	select {
	case err := <-result:
		t.Fatalf("the login ended without a turn: %v", err)
	case <-time.After(100 * time.Millisecond):
	}
	<-c.oidc.verifying
	if err := <-result; err != nil {
		t.Error(err)
	}
}
