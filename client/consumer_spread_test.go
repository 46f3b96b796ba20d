package client

import (
	"errors"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

func TestConsumer_MergesTheMembersOfASpreadTopic(t *testing.T) {
	simulate(t, func(t *testing.T) {
		groups := newFakeGroups(t, 2, 1, 2)
		for _, g := range groups {
			g.fill(g.log, 5)
			g.inspect(func() {
				g.misbehave = func(_ *fakeConn, op protocol.Op, payload []byte) ([]byte, bool, bool) {
					var m protocol.Declare
					declares := op == protocol.OpDeclare && m.Decode(payload) == nil
					return described("{}"), declares && m.Flags&protocol.DeclareFlagDescribe != 0, false
				}
			})
		}

		k := newTestConsumer(t, dialFake(t, groups[0].fakeBroker), ConsumerOptions{})
		messages, counts := receive(t, k, 15), make([]int, 3)
		for _, m := range messages {
			counts[m.Partition]++
		}
		if !slices.Equal(counts, []int{5, 5, 5}) || !slices.Equal(k.Partitions(), []uint16{0, 1, 2}) {
			t.Fatalf("messages by partition %v, assigned %v", counts, k.Partitions())
		}
		if down := k.Unreachable(); len(down) > 0 {
			t.Fatalf("%v are unreachable", down)
		}

		groups[1].down()
		await.True(t, "g1 is unreachable", func() bool { return slices.Equal(k.Unreachable(), []string{"g1"}) })
		for _, m := range messages {
			if err := m.Ack(); (err == nil) != (m.Partition == 0) {
				t.Errorf("ACK in partition %d: %v", m.Partition, err)
			}
		}
		var failed *ShareError
		err := k.Close(testContext(t))
		if !errors.As(err, &failed) || failed.Group != "g1" || !errors.Is(err, ErrConnectionLost) {
			t.Errorf("Close: %v", err)
		}
		groups[0].inspect(func() {
			if beats := groups[0].beats; len(beats) == 0 || beats[len(beats)-1].State != protocol.MemberLeave {
				t.Errorf("g0 was not left: %+v", beats)
			}
		})
	})
}
