package broker

import (
	"context"
	"net"
	"strings"
	"testing"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/engine"
)

func setAutoRocketMQAddr(t *testing.T, addr string) {
	was := autoRocketMQAddr
	autoRocketMQAddr = addr
	t.Cleanup(func() { autoRocketMQAddr = was })
}

func TestRun_AutoGoesOnWithoutATakenRocketMQPort(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	setAutoRocketMQAddr(t, taken.Addr().String())
	d := startDaemon(t, t.TempDir(), "--listen-rocketmq", config.Auto)
	defer d.end(t)
	if d.ready.RocketMQ != "" || !strings.Contains(d.stderr.String(), "rocketmq.port_taken") {
		t.Errorf("the RocketMQ address is %q, and the log says %s", d.ready.RocketMQ, d.stderr.String())
	}
}

func TestRun_RocketMQListenerNeedsLevel3(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir := t.TempDir()
	o := engine.DefaultOptions(dir)
	o.MaxFeatureLevel, o.JournalFileBytes = 2, 4<<20
	old, err := engine.Open(o)
	must(err)
	must(old.Close(context.Background()))

	setAutoRocketMQAddr(t, "127.0.0.1:0")
	d := startDaemon(t, dir, "--listen-rocketmq", config.Auto)
	d.end(t)
	if d.ready.RocketMQ != "" || !strings.Contains(d.stderr.String(), "rocketmq.level_too_low") {
		t.Errorf("the RocketMQ address is %q, and the log says %s", d.ready.RocketMQ, d.stderr.String())
	}

	d = startDaemon(t, dir, "--listen-rocketmq", "127.0.0.1:0")
	defer d.end(t)
	conn, err := grpc.NewClient(d.ready.RocketMQ, grpc.WithTransportCredentials(insecure.NewCredentials()))
	must(err)
	defer conn.Close()
	heartbeat := func() *pb.Status {
		r, err := pb.NewMessagingServiceClient(conn).Heartbeat(t.Context(), &pb.HeartbeatRequest{})
		must(err)
		return r.Status
	}
	if got := heartbeat(); got.Code != pb.Code_UNSUPPORTED || !strings.Contains(got.Message, "cluster finalize") {
		t.Errorf("at level 2 the status is %v", got)
	}
	c, err := client.Dial(t.Context(), d.ready.Client)
	must(err)
	defer c.Close()
	_, err = c.Finalize(t.Context())
	must(err)
	if heartbeat().Code != pb.Code_OK {
		t.Errorf("at level 3 the status is %v", heartbeat())
	}
}
