package upgrade

import (
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
)

func TestClients_TheReleaseShowsWhyItCannotUseASpreadTopic(t *testing.T) {
	needRelease(t, oldest)
	d := oldest.deploy(t, standalone, current)
	d.cli(oldest, "topics create plain").output(t)
	c := d.dial()
	share := protocol.Share{Group: "a", ClusterID: c.ClusterID(), Addrs: []string{d.Addrs()}, Partitions: 2}
	route := protocol.TopicRoute{Topic: "orders", ID: 1, Epoch: 1, State: protocol.RouteActive, KeyPartitions: 2, Shares: []protocol.Share{share}}
	check(t, c.SetRoute(bounded(t), route, nil))
	for _, command := range []string{"pub orders value", "sub orders --group g", "topics create orders", "groups create g --topic orders"} {
		if r := d.cli(oldest, command); r.code == 0 || !strings.Contains(r.stderr, `topic "orders" is spread over replica groups`) {
			t.Errorf("%s: exit code %d\n%s", command, r.code, r.stderr)
		}
	}
	d.cli(oldest, "pub plain value").output(t)
}
