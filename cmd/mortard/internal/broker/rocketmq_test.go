package broker

import (
	"net"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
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
