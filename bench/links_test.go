package bench

import (
	"testing"

	"github.com/mortarmq/mortarmq/bench/host"
	"github.com/mortarmq/mortarmq/bench/systems"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
)

func TestSoakLinks_ATotalLimitBoundsTheRate(t *testing.T) {
	testsize.Soak(t)
	cfg := briefConfig(t, "links-rate-total", "links-quiet-total")
	cfg.Systems = []string{systems.ShardsPrefix + "4"}
	if s := checkRun(t, cfg)[0]; s.MBPerSec > host.LinkBytesPerSecond/1e6 {
		t.Errorf("the rate exceeds the link's: %s", s.Brief())
	}
}
