package machine

import (
	"testing"

	"github.com/mortarmq/mortarmq/bench/internal/child"
)

func TestMain(m *testing.M) {
	child.Main(map[string]func(string) error{PauseProbeRole: RunPauseProbe})
	m.Run()
}
