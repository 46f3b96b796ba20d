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

func TestServe_RespondsOnlyForBytesThatAreInTheFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	if err := os.WriteFile(path, make([]byte, BlockBytes), 0o600); err != nil {
		t.Fatal(err)
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	go Serve(ln, path)
	for _, tt := range []struct {
		mode byte
		file string
		size int
	}{{Stream, path + ".stream", 3 * BlockBytes}, {Single, path, 100}} {
		conn, err := net.Dial("tcp", ln.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		sent := make([]byte, tt.size)
		rand.NewChaCha8([32]byte{}).Read(sent)
		conn.Write(append([]byte{tt.mode}, sent...))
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
