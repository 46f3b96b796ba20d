package coord

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// withExpiringGroup returns a coordinator whose group "g" has been idle for 50 of its 60 seconds.
func withExpiringGroup(t *testing.T) (*bench, *stubClient) {
	b, c := withTopic(t, 1)
	b.enableFeatures()
	b.want("create", b.do(c, declareGroup("t", "g", `{"idle_expiry_ms":60000}`, 0)), "OK")
	b.do(c, declareGroup("t", "permanent", "", 0))
	b.advance(50 * time.Second)
	return b, c
}

func TestIdleExpiry_DeletesOnTimeAndNeverEarly(t *testing.T) {
	send := func(frames ...[]byte) func(*bench, *stubClient) {
		return func(b *bench, c *stubClient) {
			for _, f := range frames {
				b.want("request", b.do(c, f), "OK")
			}
		}
	}
	for name, tc := range map[string]struct {
		event func(*bench, *stubClient)
		left  time.Duration
	}{
		"nothing":           {send(), 10 * time.Second},
		"lookup":            {send(declareGroup("t", "g", "", protocol.DeclareFlagLookup)), 10 * time.Second},
		"declare":           {send(declareGroup("t", "g", "", 0)), time.Minute},
		"reset":             {send(declareGroup("t", "g", "", protocol.DeclareFlagReset)), time.Minute},
		"shortened":         {send(declareGroup("t", "g", `{"idle_expiry_ms":20000}`, merge)), 20 * time.Second},
		"a member visits":   {send(sub("g", 1), heartbeat(1, firstMember, 1, 0, protocol.MemberLeave)), time.Minute},
		"a day of downtime": {func(b *bench, _ *stubClient) { b.now += 24 * time.Hour; b.start() }, time.Minute},
		"an hour without a quorum": {func(b *bench, _ *stubClient) {
			b.c.Freeze("no quorum")
			b.c.runTurn()
			b.now += time.Hour
			b.c.Freeze("")
			b.c.runTurn()
		}, 10 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			b, c := withExpiringGroup(t)
			tc.event(b, c)
			groupsAfter := func(d time.Duration) int {
				b.now += d
				b.c.runTurn()
				b.commit()
				return len(b.c.meta.Groups())
			}
			if groupsAfter(tc.left-time.Millisecond) != 2 {
				t.Fatal("the group was deleted early")
			}
			if groupsAfter(time.Millisecond) != 1 || b.c.meta.GroupByName("g", 1) != nil {
				t.Fatal("the group was not deleted")
			}
		})
	}
}

func TestIdleExpiry_YieldsToChangesInFlight(t *testing.T) {
	for name, frame := range map[string][]byte{"join": sub("g", 1), "expiry cleared": declareGroup("t", "g", `{"idle_expiry_ms":0}`, merge)} {
		b, c := withExpiringGroup(t)
		req := b.send(c, frame)
		b.now += time.Minute
		b.advance(5 * time.Second)
		b.want(name, c.answers[req], "OK")
		if b.c.meta.Group(1) == nil {
			t.Errorf("%s: the group was deleted", name)
		}
	}
}
