package broker

import (
	"net"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
)

func TestRun_AutoServesWebSocketIfItsPortIsFree(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	was := autoWSAddr
	defer func() { autoWSAddr = was }()
	for addr, free := range map[string]bool{"127.0.0.1:0": true, taken.Addr().String(): false} {
		autoWSAddr = addr
		d := startDaemon(t, t.TempDir(), "--listen-ws", config.Auto)
		d.end(t)
		log := d.stderr.String()
		if serves := d.ready.WS != ""; serves != free || strings.Contains(log, "client.websocket_port_taken") == free {
			t.Errorf("with %s, the WebSocket address is %q, and the log says %s", addr, d.ready.WS, log)
		}
	}
}
