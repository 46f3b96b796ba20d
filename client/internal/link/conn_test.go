package link

import (
	"net"
	"strings"
	"testing"
	"time"
)

func TestConn_SaysHowLongTheBrokerWasSilent(t *testing.T) {
	here, there := net.Pipe()
	defer func() { _ = there.Close() }()
	conn := &Conn{nc: here, Addr: "broker:1", Silence: 20 * time.Millisecond, buf: make([]byte, readBuffer)}
	defer conn.Close()
	_, _, err := conn.Next()
	if err == nil || !strings.Contains(err.Error(), "broker:1: the broker sent nothing for 20ms") {
		t.Errorf("a silent broker: %v", err)
	}
}
