package broker

import (
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/internal/access"
)

func TestHomeTokens_FollowTheirFileUnlessThatIsUnusable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old, next, client := strings.Repeat("o", 16), strings.Repeat("n", 16), strings.Repeat("c", 16)
		c, log := &config.Config{HomeTokenFile: filepath.Join(t.TempDir(), "token")}, slog.New(slog.DiscardHandler)
		write := func(lines ...string) {
			if err := os.WriteFile(c.HomeTokenFile, []byte(strings.Join(lines, "\n")), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		controller := access.New(access.Options{TokenDigests: digestsOf([]string{client}), Logger: log})
		write(client)
		if _, err := openHomeTokens(c, controller, log); err == nil || !strings.Contains(err.Error(), "a client's token") {
			t.Fatalf("with a client's token: %v", err)
		}
		write(old)
		tokens, err := openHomeTokens(c, controller, log)
		if err != nil {
			t.Fatal(err)
		}
		for _, step := range []struct{ lines, want []string }{
			{[]string{old, next}, []string{old, next}},
			{nil, []string{old, next}},
			{[]string{"short"}, []string{old, next}},
			{[]string{old, next, old}, []string{old, next}},
			{[]string{next, client}, []string{old, next}},
			{[]string{next}, []string{next}},
		} {
			write(step.lines...)
			tokens.reload()
			for _, token := range []string{old, next, client} {
				s, _ := controller.Authenticate([]byte(token), access.Origin{})
				if got := s != nil && s.IsLink(); got != slices.Contains(step.want, token) {
					t.Errorf("with %q: %s is accepted: %v", step.lines, token, got)
				}
			}
		}
	})
}
