package upgrade

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// The specification shows version 1 of the protocol, so programs may speak it without a client of ours.

func TestVersion1_GetsBatchesAsPlainMessages(t *testing.T) {
	t.Parallel()
	current.needPrograms(t)
	d := current.deploy(t, standalone, current)
	lines := publishBatches(d, "events")
	d.killAll()
	d.startAll(current)
	const insideABatch = 150
	d.cli(current, "groups create late --topic events").output(t)
	d.cli(current, fmt.Sprint("groups reset late --topic events --to ", insideABatch)).output(t)
	for group, want := range map[string][]string{"all": lines, "late": lines[insideABatch-1:]} {
		if got := d.readVersion1("events", group, len(want)); !slices.Equal(got, want) {
			t.Errorf("group %s:\ngot  %q\nwant %q", group, got, want)
		}
	}
}

// readVersion1 returns a line key=value for each of a group's next messages.
func (d *deployment) readVersion1(topic, group string, count int) (lines []string) {
	t, conn := d.t, d.dialVersion1()
	declared, err := conn.Declare(topic, 1)
	check(t, err)
	_, err = conn.Subscribe(&protocol.Sub{
		Group: []byte(group), TopicID: declared.TopicID, Partition: protocol.AnyPartition, CreditCount: uint16(count),
		CreditBytes: 1 << 20, Flags: protocol.SubFlagStream,
	})
	check(t, err)
	check(t, conn.Net().SetReadDeadline(time.Now().Add(await.Limit)))
	for len(lines) < count {
		f, err := conn.Next()
		check(t, err)
		switch f.Op {
		case protocol.OpMsg:
			var m protocol.Msg
			check(t, m.Decode(f.Payload))
			lines = append(lines, fmt.Sprintf("%s=%s\n", m.Key, m.Value))
		case protocol.OpNotice:
			var n protocol.Notice
			check(t, n.Decode(f.Payload))
			check(t, conn.Send(harness.ConfirmNotice(&n)))
		case protocol.OpOK:
		default:
			t.Fatalf("group %s got a frame %v: %v", group, f.Op, f.Err())
		}
	}
	return lines
}

func TestVersion1_LearnsWhyItCannotUseASpreadTopic(t *testing.T) {
	t.Parallel()
	current.needPrograms(t)
	d := current.deploy(t, standalone, current)
	c := d.dial()
	share := protocol.Share{Group: "a", ClusterID: c.ClusterID(), Addrs: []string{d.Addrs()}, Partitions: 2}
	check(t, c.SetRoute(bounded(t), protocol.TopicRoute{
		Topic: "orders", ID: 1, Epoch: 1, State: protocol.RouteActive, KeyPartitions: 2, Shares: []protocol.Share{share},
	}, nil))
	conn := d.dialVersion1()
	if _, err := conn.Declare("orders", 2); !strings.Contains(fmt.Sprint(err), `topic "orders" is spread over replica groups`) {
		t.Errorf("declaring the spread topic: got %v", err)
	}
	_, err := conn.Declare("plain", 1)
	check(t, err)
}
