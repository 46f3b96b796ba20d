package link

import (
	"bytes"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

func TestConn_SaysHowLongTheBrokerWasSilent(t *testing.T) {
	here, there := net.Pipe()
	defer func() { _ = there.Close() }()
	conn := &Conn{netConn: here, Addr: "broker:1", ReadTimeout: 20 * time.Millisecond, buf: make([]byte, readBufferSize)}
	defer conn.Close()
	_, _, err := conn.NextFrame()
	if err == nil || !strings.Contains(err.Error(), "broker:1: the broker sent nothing for 20ms") {
		t.Errorf("a silent broker: %v", err)
	}
}

func TestConn_ExchangeKeepsThePayloadAndTheFramesAfterIt(t *testing.T) {
	here, there := net.Pipe()
	conn := &Conn{netConn: here, ReadTimeout: time.Minute, buf: make([]byte, readBufferSize)}
	defer conn.Close()
	sizes := []int{200 << 10, 10, 300 << 10, 256<<10 - 100, 1}
	var stream []byte
	for i, size := range sizes {
		m := protocol.Pub{TopicID: 1, Value: bytes.Repeat([]byte{byte('a' + i)}, size)}
		stream = m.AppendFrame(stream)
	}
	go func() {
		defer func() { _ = there.Close() }()
		_, _ = there.Write(stream) // the reader reports a failure
	}()
	var payloads [][]byte
	for range sizes {
		_, payload, err := conn.NextFrame()
		if err != nil {
			t.Fatal(err)
		}
		payloads = append(payloads, payload)
		conn.SwapBuffer(make([]byte, 0, conn.BufferSize()))
	}
	for i, payload := range payloads {
		if !bytes.HasSuffix(payload, bytes.Repeat([]byte{byte('a' + i)}, sizes[i])) {
			t.Errorf("frame %d has changed", i)
		}
	}
}
