//go:build interop

package restore

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// The timer store takes only messages that wait for longer than one retention check, hence the long delay.
func TestInteropRestoredCluster_DeliversFromTheTimerStore(t *testing.T) {
	t.Parallel()
	const delay = 75 * time.Second
	one, three, backup := newStandalone(t).start(), newCluster(t), t.TempDir()
	due := time.Now().Add(delay)
	one.parkInTimerStore(delay)
	one.cli("backup %s", backup)
	one.Stop(0)
	for node := range harness.ClusterSize {
		three.restore(backup, node)
	}
	three.start(0, 1, 2)
	k, err := dial(t, three.Addrs()).NewConsumer(site.Context(t), "parked", "g", client.ConsumerOptions{})
	check(t, err)
	for m := site.Receive(t, k); string(m.Value) != "parked"; m = site.Receive(t, k) {
		_ = m.Ack() // it comes again if this fails
	}
	if early := time.Until(due); early > 0 {
		t.Errorf("the message came %v early", early)
	}
}

// The group waits for the session of its restored member to expire.
func TestInteropRestoredCluster_ContinuesOpenWork(t *testing.T) {
	t.Parallel()
	one, three, backup := newStandalone(t).start(), newCluster(t), t.TempDir()
	st := writeState(one)
	one.cli("backup %s", backup)
	one.Stop(0)
	for node := range harness.ClusterSize {
		three.restore(backup, node)
	}
	three.start(0, 1, 2)
	st.finish(three)
}
