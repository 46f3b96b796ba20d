// Package invarianttest checks that assertions fire.
package invarianttest

import (
	"testing"

	"github.com/mortarmq/mortarmq/internal/invariant"
)

// Want fails the test unless f violates the named invariant.
func Want(t *testing.T, name string, f func()) {
	t.Helper()
	defer func() {
		t.Helper()
		p := recover()
		if v, ok := p.(*invariant.Violation); !ok || v.Name != name {
			t.Errorf("got panic %v, want a violation of %s", p, name)
		}
	}()
	f()
}
