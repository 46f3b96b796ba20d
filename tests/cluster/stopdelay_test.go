package cluster

import (
	"context"
	"errors"
	"net"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestStopDelay_FormerLeaderIsUnreadyAndRefersKafkaClients(t *testing.T) {
	t.Parallel()
	r := prepare(t, site.Options{Kafka: true, Config: site.Config{"stop_delay_ms": "1h"}})
	r.Start()
	r.declare(r.client(), "t")
	old := r.Leader()
	stopping := r.Node(old)
	defer r.Nodes[old].Kill()
	harness.Check(t, stopping.Signal(syscall.SIGTERM))
	await.Until(t, "the client port closes", func() error {
		conn, err := net.Dial("tcp", stopping.ClientAddr)
		if err != nil {
			return nil
		}
		return errors.Join(errors.New("it is open"), conn.Close())
	})
	leader := r.Leader(others(old)...)

	if ok, state, err := stopping.Health(); ok || err != nil {
		t.Errorf("the stopping node reports %q: %v", state, err)
	}
	r.do("ask the stopping node", func(ctx context.Context) error {
		metadata, err := askKafka(ctx, stopping.KafkaAddr, &kmsg.MetadataRequest{Version: 1})
		if err != nil {
			return err
		}
		if named := metadata.(*kmsg.MetadataResponse).Topics[0].Partitions[0].Leader; int(named) != leader {
			t.Errorf("it names node %d as the leader, not %d", named, leader)
		}
		produced, err := askKafka(ctx, stopping.KafkaAddr, smallProduce("t"))
		if err != nil {
			return err
		}
		code := produced.(*kmsg.ProduceResponse).Topics[0].Partitions[0].ErrorCode
		if code != kerr.NotLeaderForPartition.Code {
			t.Errorf("Produce has the error code %d", code)
		}
		return nil
	})
}
