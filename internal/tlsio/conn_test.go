//go:build unix

package tlsio

import (
	"bytes"
	"crypto/tls"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testca"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// random returns bytes that depend only on their number.
func random(n int) []byte {
	b := make([]byte, n)
	rand.NewChaCha8([32]byte{byte(n), byte(n >> 8), byte(n >> 16)}).Read(b)
	return b
}

// connect returns the server's end of a connection with a standard client.
func connect(t *testing.T, version uint16) (*Conn, *tls.Conn) {
	ca := testca.New(t)
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	defer listener.Close()
	far, near := must(net.Dial("tcp", listener.Addr().String())), must(listener.Accept())
	for _, nc := range []net.Conn{far, near} {
		nc.SetDeadline(time.Now().Add(await.Limit))
		t.Cleanup(func() { nc.Close() })
	}
	client := tls.Client(far, &tls.Config{RootCAs: ca.Pool, ServerName: "localhost", MaxVersion: version})
	go client.Handshake()
	first := make([]byte, 1)
	must(near.Read(first))
	server := must(Server(near, &tls.Config{Certificates: []tls.Certificate{ca.Pair("broker")}}, first))
	if err := client.Handshake(); err != nil {
		t.Fatal(err)
	}
	return server, client
}

type countedWrites struct {
	net.Conn
	writes int
}

func (c *countedWrites) Write(b []byte) (int, error) {
	c.writes++
	return c.Conn.Write(b)
}

func TestTakeBack_GoesBeforeAnAlertOfAFailedSeal(t *testing.T) {
	s := Session{unsent: []byte("alert")}
	s.TakeBack([]byte("rest, "))
	if string(s.unsent) != "rest, alert" {
		t.Errorf("unsent is %q", s.unsent)
	}
}

func TestConn_RecordsShareWrites(t *testing.T) {
	for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
		server, client := connect(t, version)
		socket := &countedWrites{Conn: server.Conn}
		server.Conn = socket
		var list net.Buffers
		for _, n := range []int{0, RecordBytes, 1, RecordBytes - 1, 7, 0, 2 * SealBytes, 9, RecordBytes + 1, 0} {
			list = append(list, random(n))
		}
		want, got := slices.Concat(list...), make(chan []byte)
		go func() { got <- must(io.ReadAll(client)) }()
		if n := must(WriteTo(server, &list)); int(n) != len(want) || len(list) > 0 || socket.writes != 3 {
			t.Errorf("%d of %d bytes in %d writes, with %d pieces left", n, len(want), socket.writes, len(list))
		}
		server.Close()
		if !bytes.Equal(<-got, want) || server.session.buffer != nil {
			t.Error("the bytes differ, or the buffer was kept")
		}
	}
}

// fill writes until the socket is full, and returns what the connection has taken.
func fill(t *testing.T, c *Conn) (taken []byte) {
	for b := random(10_001); len(taken) < 64<<20; b[0]++ {
		n, done, err := c.TryWrite(b)
		if err != nil || n != len(b) {
			t.Fatalf("TryWrite: %d, %v", n, err)
		}
		if taken = append(taken, b...); !done {
			return taken
		}
	}
	t.Fatal("the socket never fills")
	return nil
}

func TestConn_APartlyWrittenRecordIsSentOnce(t *testing.T) {
	server, client := connect(t, tls.VersionTLS13)
	want := fill(t, server)
	if n, done, err := server.TryWrite([]byte("more")); n != 0 || done || err != nil || server.session.buffer != nil {
		t.Errorf("with a full socket: %d, %v, %v; buffer kept: %v", n, done, err, server.session.buffer != nil)
	}
	go func() {
		server.Write(nil)
		server.NetConn().Close()
	}()
	if got := must(io.ReadAll(client)); !bytes.Equal(got, want) {
		t.Errorf("got %d bytes, which differ from the %d sent", len(got), len(want))
	}
}

func TestConn_NeitherAnAlertNorCloseWaitsForAFullSocket(t *testing.T) {
	server, client := connect(t, tls.VersionTLS13)
	fill(t, server)
	failed := make(chan error)
	go func() {
		_, err := server.Write(make([]byte, 32<<20))
		failed <- err
	}()
	must(client.NetConn().Write([]byte("not a record")))
	if _, err := server.Read(make([]byte, 1)); !errors.As(err, new(tls.RecordHeaderError)) {
		t.Errorf("Read: %v", err)
	}
	server.Close()
	if err := <-failed; err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("Write: %v", err)
	}
}

func TestConn_ReadSendsItsAlert(t *testing.T) {
	server, client := connect(t, tls.VersionTLS13)
	must(client.NetConn().Write([]byte("not a record")))
	server.Read(make([]byte, 1))
	if _, err := client.Read(make([]byte, 1)); err == nil || !strings.Contains(err.Error(), "remote error") {
		t.Errorf("the client reads %v", err)
	}
}

func TestConn_ReadTakesTheRecordsThatHaveArrived(t *testing.T) {
	server, client := connect(t, tls.VersionTLS13)
	b := make([]byte, SealBytes)
	server.SetReadDeadline(time.Now())
	if _, err := server.Read(b); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("without input: %v", err)
	}
	server.SetReadDeadline(time.Now().Add(await.Limit))
	await.True(t, "one read returns more than a record", func() bool { // the kernel may deliver them late
		want := random(2 * RecordBytes)
		must(client.Write(want))
		n := must(server.Read(b))
		must(io.ReadFull(server, b[n:len(want)]))
		if !bytes.HasPrefix(b, want) {
			t.Fatal("the bytes differ")
		}
		return n == len(want)
	})
	must(client.Write([]byte("last")))
	client.CloseWrite()
	if got := must(io.ReadAll(server)); string(got) != "last" {
		t.Errorf("got %q before the end", got)
	}
}
