package doctor

import (
	"strings"
	"testing"
)

func TestReceiveBuffers_RecommendAHigherLimitOnlyWhereItHelps(t *testing.T) {
	const usual, mib = 416 << 10, 1 << 20
	for name, c := range map[string]struct {
		limits    bufferLimits
		allowance int64
		remedy    string
	}{
		"an old kernel in 512 MiB":  {bufferLimits{usual, 6 * mib, false}, 32 * mib, "rmem_max=3145728"},
		"more than the allowance":   {bufferLimits{usual, 64 * mib, false}, 32 * mib, "rmem_max=8388608"},
		"a new kernel":              {bufferLimits{usual, 6 * mib, true}, 32 * mib, ""},
		"the advice was followed":   {bufferLimits{6 * mib, 6 * mib, false}, 32 * mib, ""},
		"tcp_rmem is just as low":   {bufferLimits{usual, 512 << 10, false}, 16 * mib, ""},
		"a large host":              {bufferLimits{usual, 6 * mib, false}, 1024 * mib, ""},
		"a sandbox that hides them": {bufferLimits{}, 32 * mib, ""},
	} {
		f := judgeReceiveBuffers(c.limits, c.allowance)
		if (f.Status == Warning) != (c.remedy != "") || !strings.Contains(f.Remedy, c.remedy) {
			t.Errorf("%s: got %+v", name, f)
		}
	}
}
