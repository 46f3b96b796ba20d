package transport

import (
	"context"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// patience ends a test that hangs. A passing test never waits for it.
const patience = 3 * time.Minute

// mortard is the path of the broker binary.
var mortard string

func TestMain(m *testing.M) {
	harness.Main(m, harness.Programs{Mortard: &mortard})
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func testContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	return ctx
}

func startBroker(t *testing.T, config map[string]any) *harness.Daemon {
	t.Helper()
	d, err := harness.Start(t.Context(), harness.Options{Binary: mortard, DataDir: t.TempDir(), Config: config})
	check(t, err)
	t.Cleanup(func() { d.EndScenario(t) })
	return d
}

func dial(t *testing.T, addr string, opts ...client.Option) *client.Client {
	t.Helper()
	c, err := client.Dial(testContext(t), addr, append(opts, client.WithLogger(nil))...)
	check(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return c
}
