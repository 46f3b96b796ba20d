package groups

import (
	"path/filepath"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/fixture"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// Clients do what they like: other members and groups don't suffer, nothing is lost, and the broker stays up.
func TestHostile_ClientsHurtNobodyElse(t *testing.T) {
	t.Parallel()
	s := DefaultHostile(fixture.Seed(t, 1))
	s.Binary, s.DataDir, s.Logf = site.Mortard(), filepath.Join(t.TempDir(), "data"), t.Logf
	if err := s.Run(t.Context()); err != nil {
		t.Fatal(err)
	}
}
