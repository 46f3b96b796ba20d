package restore

import (
	"fmt"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

func TestFence_ShowsInStatusWhileTheBrokerStaysHealthy(t *testing.T) {
	t.Parallel()
	s := newStandalone(t)
	s.start()
	want := func(fenced bool) {
		t.Helper()
		for _, command := range []string{"broker", "cluster"} {
			_, stderr := run(t, 0, command, "status", "--server", s.Addrs(), "--admin", s.AdminAddrs(),
				"--timeout", "1m")
			if strings.Contains(stderr, "mortarmq backup unfence") != fenced {
				t.Errorf("fenced: %v, but %s status warns %q", fenced, command, stderr)
			}
		}
		await.Until(t, "/healthz shows the fence", func() error {
			if ok, state, err := s.Broker().Health(); err != nil {
				return err
			} else if !ok || strings.Contains(state, "fenced") != fenced {
				return fmt.Errorf("fenced: %v, but /healthz reports %v, %q", fenced, ok, state)
			}
			return nil
		})
	}
	s.cli("backup %s --final", t.TempDir())
	want(true)
	s.cli("backup unfence")
	want(false)
}
