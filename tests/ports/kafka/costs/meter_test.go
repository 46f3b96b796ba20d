//go:build interop

package costs

import (
	"bufio"
	"encoding/binary"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
)

const (
	// measuredClient is the client id whose traffic counts.
	measuredClient = "measured"
	// clientIDOffset is where the text of the client id begins in a request.
	clientIDOffset = 14
	proxyBuffer    = 256 << 10
)

// meter is a proxy that counts the traffic of the measured client. Its broker advertises the meter's address.
type meter struct {
	net.Listener
	requests, bytes atomic.Int64
}

func newMeter(t *testing.T) *meter {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	t.Cleanup(func() { l.Close() })
	return &meter{Listener: l}
}

func (m *meter) reset() {
	m.requests.Store(0)
	m.bytes.Store(0)
}

func (m *meter) forwardTo(broker string) {
	for client, err := m.Accept(); err == nil; client, err = m.Accept() {
		go m.serve(client, broker)
	}
}

func (m *meter) serve(client net.Conn, broker string) {
	defer client.Close()
	server, err := net.Dial("tcp", broker)
	if err != nil {
		return
	}
	var responses sync.WaitGroup
	defer responses.Wait()
	defer server.Close()

	requests := bufio.NewReaderSize(client, proxyBuffer)
	header, err := requests.Peek(clientIDOffset + len(measuredClient))
	if err != nil {
		return
	}
	counts := m
	if string(header[clientIDOffset:]) != measuredClient {
		counts = new(meter)
	}
	responses.Go(func() {
		defer client.Close()
		copyFrames(client, bufio.NewReaderSize(server, proxyBuffer), func(size int64) { counts.bytes.Add(size) })
	})
	copyFrames(server, requests, func(size int64) {
		counts.requests.Add(1)
		counts.bytes.Add(size)
	})
}

// copyFrames reports and forwards requests or responses until either connection ends.
func copyFrames(to io.Writer, from *bufio.Reader, report func(size int64)) {
	buffer := make([]byte, proxyBuffer)
	to = struct{ io.Writer }{to} // a connection's ReadFrom would allocate a buffer per frame
	for {
		length, err := from.Peek(4)
		if err != nil {
			return
		}
		size := 4 + int64(binary.BigEndian.Uint32(length))
		report(size)
		if _, err := io.CopyBuffer(to, io.LimitReader(from, size), buffer); err != nil {
			return
		}
	}
}
