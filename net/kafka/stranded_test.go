package kafka

import (
	"errors"
	"net"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

// awaitPorts waits until dialing each of the server's two ports has the wanted result.
func awaitPorts(t *testing.T, s *Server, want error) {
	t.Helper()
	for _, addr := range []net.Addr{s.Addr(), s.externalPort.listener.Addr()} {
		await.True(t, addr.String()+" opens or closes", func() bool {
			c, err := net.Dial("tcp", addr.String())
			if err == nil {
				c.Close()
			}
			return errors.Is(err, want)
		})
	}
}

// startPausingFollower starts a follower with an external port. On 127.0.0.1, another test could take a paused port.
func startPausingFollower(t *testing.T, cutOff func() bool) *follower {
	f := startFollower(t, Options{})
	o := f.kafka.opts
	o.Addr, o.ExternalAddr, o.CutOff = "127.77.0.2:0", "127.77.0.3:0", cutOff
	o.Nodes = slices.Clone(o.Nodes)
	for i, n := range o.Nodes {
		o.Nodes[i].ExternalAddr = n.Addr
	}
	f.kafka.Shutdown(t.Context())
	f.kafka = must(Listen(o))
	return f
}

func TestCutOffNode_RespondsAndThenPausesBothPorts(t *testing.T) {
	var cutOff atomic.Bool
	f := startPausingFollower(t, cutOff.Load)
	f.leaderID.Store(-1)
	c := f.dial()
	lookup := &kmsg.FindCoordinatorRequest{Version: 4, CoordinatorKeys: []string{"g"}}
	if got := ask[*kmsg.FindCoordinatorResponse](c, lookup).Coordinators[0]; got.ErrorCode != api.ErrCoordinatorNotAvailable {
		t.Errorf("without a leader: %+v", got)
	}
	cutOff.Store(true)
	if _, err := c.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("an open connection: %v, want a reset", err)
	}
	awaitPorts(t, f.kafka, syscall.ECONNREFUSED)

	f.leaderID.Store(0)
	cutOff.Store(false)
	awaitPorts(t, f.kafka, nil)
	f.dial().create("t", 1)
}

func TestFollower_PausesBothPortsWhileItIsRefilled(t *testing.T) {
	f := startPausingFollower(t, func() bool { return false })
	f.refilling.Store(true)
	awaitPorts(t, f.kafka, syscall.ECONNREFUSED)
	f.refilling.Store(false)
	awaitPorts(t, f.kafka, nil)
	f.dial().create("t", 1)
}

func TestIsolatedFollower_ListsAllBrokersAndNamesNoCoordinator(t *testing.T) {
	c := &conn{s: &Server{opts: Options{NodeID: 1, Cluster: &fakeCluster{peers: []Peer{{ID: 0}, {ID: 2}}}}}}
	c.s.endpoints.Store(&[]endpoint{{id: 0, host: "a"}, {id: 1, host: "b"}, {id: 2, host: "c"}})
	c.View.Leader = 0
	if got := c.snapshotBrokers().brokers; len(got) != 3 {
		t.Errorf("the brokers are %+v", got)
	}
	resp := c.findCoordinator(&kmsg.FindCoordinatorRequest{Version: 2}).(*kmsg.FindCoordinatorResponse)
	if resp.ErrorCode != api.ErrCoordinatorNotAvailable {
		t.Errorf("the coordinator is %+v", resp)
	}
}

func TestFollower_NamesNoSilentLeaderAsKafkaGosCoordinator(t *testing.T) {
	f := startFollower(t, Options{})
	f.cluster.failures <- errHang
	go func() {
		for len(f.cluster.failures) > 0 && t.Context().Err() == nil {
			time.Sleep(time.Millisecond)
		}
		f.leaderID.Store(2)
	}()
	if got := ask[*kmsg.FindCoordinatorResponse](f.dial(), &kmsg.FindCoordinatorRequest{Version: 0}); got.NodeID != 2 {
		t.Errorf("the coordinator is %+v", got)
	}
}
