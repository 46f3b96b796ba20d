package kafka

import (
	"testing"

	"golang.org/x/sys/unix"
)

func TestConn_IsNotPacedOnLoopback(t *testing.T) {
	b := startBroker(t, Options{})
	b.dial().create("t", 1)
	var algorithms []string
	b.kafka.eachConn(func(c *conn) {
		_ = must(c.tcp.SyscallConn()).Control(func(fd uintptr) {
			algorithms = append(algorithms, must(unix.GetsockoptString(int(fd), unix.IPPROTO_TCP, unix.TCP_CONGESTION)))
		})
	})
	if len(algorithms) != 1 || algorithms[0] != unpacedCongestionControl {
		t.Errorf("the connections use %q, want one with %s", algorithms, unpacedCongestionControl)
	}
}
