package spreadread

import (
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/spreadtest"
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

// queueSettings has a setting that a SUB with the defaults does not match.
const queueSettings = `{"shared":true,"max_attempts":2}`

// The consumer creates the group in the added share, with the settings that it reads from the first one.
func TestGroups_AConsumerFollowsIntoAQueueInAnAddedShare(t *testing.T) {
	r := newRig(t, harness.GroupsOptions{Count: 2}, 1)
	y := r.Tally()
	y.Unordered = true
	k := r.Consume("g", client.ConsumerOptions{}, y.Handle)
	r.Grow(1)
	r.Publish(5, 0, 1)
	r.awaitHandled(k, y, 10)

	_, err := r.Client.DeclareGroup(r.Ctx, topic, "g", client.GroupOptions{Settings: []byte(queueSettings)})
	r.OK(err)
	r.Publish(5, 0, 1)
	r.awaitHandled(k, y, 20)
}

func TestGroups_ARunningConsumerJoinsAShareThatBecameAQueueWithoutIt(t *testing.T) {
	r := newRig(t, harness.GroupsOptions{Count: 2}, 1, 1)
	_, err := r.Client.DeclareGroup(r.Ctx, topic, "g", client.GroupOptions{})
	r.OK(err)
	_, err = r.Share(1).DeclareGroup(r.Ctx, topic, "g", client.GroupOptions{Settings: []byte(queueSettings)})
	r.OK(err)
	r.Publish(5, 0, 1)
	r.Groups[1].Kill()

	y := r.Tally()
	y.Unordered = true
	k := r.Consume("g", client.ConsumerOptions{GroupSettings: []byte("{}")}, y.Handle, "g1")
	r.OK(r.Groups[1].Restart(r.Ctx))
	r.awaitHandled(k, y, 10)
}

// awaitHandled is AwaitCount that fails at once if the consumer ends.
func (r *rig) awaitHandled(k *client.Consumer, y *spreadtest.Tally, n int) {
	r.Helper()
	r.Await("the messages have arrived", func() bool { return k.Err() != nil || y.Count() >= n })
	r.OK(k.Err())
	r.AwaitCount(y, n)
}
