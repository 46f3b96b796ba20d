package spreadread

import (
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/tests/harness"
)

func TestGroups_AnImplicitOneBecomesAQueueInEveryShare(t *testing.T) {
	r := newRig(t, harness.GroupsOptions{Count: 2}, 1, 1)
	y := r.Tally()
	y.Unordered = true
	r.Consume("g", client.ConsumerOptions{}, y.Handle)
	r.Publish(5, 0, 1)
	r.AwaitAcknowledged("g", 10)

	_, err := r.Client.DeclareGroup(r.Ctx, topic, "g", client.GroupOptions{Shared: true})
	r.OK(err)
	for share := range 2 {
		if g := r.GroupIn(share, "g"); !g.Settings.Shared || g.Lag != 0 {
			t.Errorf("share %d has the lag %d and the settings %+v", share, g.Lag, g.Settings)
		}
	}
	r.Publish(5, 0, 1)
	r.AwaitCount(y, 20)
}
