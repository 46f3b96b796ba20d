package floor

import (
	"bytes"
	"encoding/binary"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"testing"
)

func startServer(t *testing.T) (addr, path string) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "log")
	if err := os.WriteFile(path, make([]byte, BlockBytes), 0o600); err != nil {
		t.Fatal(err)
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ln.Close() })
	go Serve(ln, path)
	return ln.Addr().String(), path
}

func dial(t *testing.T, addr string, mode byte) net.Conn {
	t.Helper()
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	conn.Write([]byte{mode})
	return conn
}

func TestServe_RespondsOnlyForBytesThatAreInTheFile(t *testing.T) {
	addr, path := startServer(t)
	for _, tt := range []struct {
		mode byte
		file string
		size int
	}{{Stream, path + ".stream", 3 * BlockBytes}, {Single, path, 100}} {
		conn := dial(t, addr, tt.mode)
		sent := make([]byte, tt.size)
		rand.NewChaCha8([32]byte{}).Read(sent)
		conn.Write(sent)
		for durable := uint64(0); durable < uint64(tt.size); {
			if err := binary.Read(conn, binary.BigEndian, &durable); err != nil {
				t.Fatal(err)
			}
			if stored, err := os.ReadFile(tt.file); !bytes.HasPrefix(stored, sent[:durable]) {
				t.Fatalf("mode %c: the file lacks the first %d bytes: %v", tt.mode, durable, err)
			}
		}
		conn.(*net.TCPConn).CloseWrite()
		io.Copy(io.Discard, conn)
		conn.Close()
		if _, err := os.Stat(path + ".stream"); err == nil {
			t.Errorf("mode %c: the stream's file outlasts its connection", tt.mode)
		}
	}
}

func TestServe_DeliversDurableBytesAndStoresAcksWithLaterOnes(t *testing.T) {
	addr, path := startServer(t)
	producer := dial(t, addr, Deliver)
	consumer := dial(t, addr, Consume)
	// deliver returns the file as it is once the consumer has the message.
	deliver := func(message string) []byte {
		producer.Write([]byte(message))
		got := make([]byte, len(message))
		if _, err := io.ReadFull(consumer, got); err != nil || string(got) != message {
			t.Fatalf("the consumer got %q, want %q: %v", got, message, err)
		}
		stored, err := os.ReadFile(path)
		if !bytes.Contains(stored, got) {
			t.Fatalf("%q was delivered before it was stored: %v", message, err)
		}
		return stored
	}
	deliver("first")
	ack := binary.BigEndian.AppendUint64(nil, uint64(len("first")))
	consumer.Write(ack)
	const tries = 100 // the ACK may arrive after the next message
	for range tries {
		if bytes.Contains(deliver("later"), append([]byte("later"), ack...)) {
			return
		}
	}
	t.Error("no write of a later message has the ACK")
}
