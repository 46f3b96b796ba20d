package delayline

import (
	"bytes"
	"io"
	"net"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/tests/harness"
)

func TestLine_TheServersTCPSeesTheRoundTrip(t *testing.T) {
	testsize.Invasive(t)
	if err := Supported(); err != nil {
		t.Skip(err)
	}
	const roundTrip = 10 * time.Millisecond
	line, err := Open(roundTrip)
	harness.Check(t, err)
	defer func() { harness.Check(t, line.Close()) }()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	harness.Check(t, err)
	defer listener.Close()
	client, err := line.Dial(t.Context(), "tcp", listener.Addr().String())
	harness.Check(t, err)
	defer client.Close()
	server, err := listener.Accept()
	harness.Check(t, err)
	defer server.Close()

	sent := bytes.Repeat([]byte("0123456789"), 100_000)
	go server.Write(sent)
	received := make([]byte, len(sent))
	harness.Check(t, client.SetDeadline(time.Now().Add(await.Limit)))
	if _, err := io.ReadFull(client, received); err != nil || !bytes.Equal(received, sent) {
		t.Fatalf("the bytes did not arrive unchanged: %v", err)
	}

	socket, err := server.(*net.TCPConn).File()
	harness.Check(t, err)
	defer socket.Close()
	info, err := unix.GetsockoptTCPInfo(int(socket.Fd()), unix.IPPROTO_TCP, unix.TCP_INFO)
	harness.Check(t, err)
	shortest := time.Duration(info.Min_rtt) * time.Microsecond
	t.Logf("shortest round trip %v, segments of %d bytes", shortest, info.Snd_mss)
	if shortest < roundTrip {
		t.Errorf("the shortest round trip took %v, want at least %v", shortest, roundTrip)
	}
}
