package diagnosis

import (
	"strings"
	"testing"
	"time"
)

// expireLease makes node 0 lose its lease of 200 ms, after a pause of its own unless that is 0.
func (c cluster) expireLease(pause time.Duration) {
	c[0].Before.Lease = &LeaseCounters{LeaseUs: 200_000, Expirations: 3, PausedUs: 9e6}
	c[0].After.Lease = &LeaseCounters{LeaseUs: 200_000, Expirations: 4, PausedUs: 9e6 + pause.Microseconds()}
}

func TestDiagnose_NamesWhatCostALease(t *testing.T) {
	for name, tt := range map[string]struct {
		change  func(cluster)
		cause   Cause
		summary string
	}{
		"a short pause": {func(c cluster) { c.expireLease(150 * ms) }, CauseCPU,
			"Node 0 did not run for 150 ms, so its leader lease of 200 ms expired"},
		"a pause and a failover": {func(c cluster) { c.expireLease(400 * ms); c[0].After.Leads = false }, CauseCPU,
			"Node 0 did not run for 400 ms"},
		"a quota": {func(c cluster) { c.expireLease(150 * ms); c.throttle(0, 30) }, CauseCPU, "quota"},
		"the only follower pauses": {func(c cluster) { c.expireLease(0); c.down(2); c[1].After.PausedUs = 300_000 },
			CauseFollower, "Node 1 did not run for 300 ms"},
		"no renewal": {func(c cluster) { c.expireLease(0) }, CauseNetwork, "no follower renewed it"},
		"both followers are down": {func(c cluster) { c.expireLease(0); c.down(1); c.down(2); c[0].After.Leads = false },
			CauseUnknown, "None of the nodes"},
		"only earlier": {func(c cluster) { c.expireLease(0); c[0].After.Lease = c[0].Before.Lease }, CauseNone, ""},
	} {
		c := healthyCluster(3)
		tt.change(c)
		r := Diagnose("", watched, DefaultTarget, c)
		if r.Cause != tt.cause || !strings.Contains(r.Summary, tt.summary) {
			t.Errorf("%s: %s: %s", name, r.Cause, r.Summary)
		}
	}
}
