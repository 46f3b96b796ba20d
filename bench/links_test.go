package bench

import (
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
)

func TestSoakLinks_ATotalLimitBoundsTheRate(t *testing.T) {
	testsize.Soak(t)
	cfg := briefConfig(t, "links-rate-total", "links-quiet-total")
	cfg.Systems = []string{ShardsPrefix + "4"}
	if s := checkRun(t, cfg)[0]; s.MBPerSec > LinkBytesPerSecond/1e6 {
		t.Errorf("the rate exceeds the link's: %s", s.Brief())
	}
}
