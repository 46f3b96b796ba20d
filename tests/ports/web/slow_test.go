package web

import (
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestHandlers_BlockHangAndLoseLeases(t *testing.T) {
	t.Parallel()
	for _, runtime := range []string{"node", "browser"} {
		t.Run(runtime, func(t *testing.T) {
			t.Parallel()
			runScript(t, "slow.mjs", wsURL(startBroker(t)), runtime)
		})
	}
}

func TestHandlers_AJobThatBlocksPastTheHeartbeatTimeoutRunsOnce(t *testing.T) {
	t.Parallel()
	runBlockingJobs(t, "120", "13", "0", "0")
}

func TestTimeouts_OutlastHandlersThatBlockInARow(t *testing.T) {
	t.Parallel()
	runScript(t, "timeouts.mjs")
}

// The first job ends before a renewal is due, and the first two together outlast the lease.
func TestSoakHandlers_AJobThatBlocksPastTheKeepaliveRunsOnce(t *testing.T) {
	testsize.Soak(t)
	t.Parallel()
	runBlockingJobs(t, "60", "13", "50", "0")
}

// runBlockingJobs takes the lease and the length of each job, in seconds.
func runBlockingJobs(t *testing.T, lease string, jobs ...string) {
	d := startBroker(t)
	runScript(t, "blocking.mjs", append([]string{wsURL(d), lease}, jobs...)...)
	c := site.Dial(t, d.ClientAddr)
	for i := range jobs {
		trace, err := c.Trace(t.Context(), "jobs", 0, uint64(i+1), client.TraceOptions{})
		check(t, err)
		if g := trace.Groups[0]; g.State != protocol.TraceAcknowledged {
			t.Errorf("job %d is %+v", i+1, g)
		}
	}
}
