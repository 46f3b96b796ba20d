// Package handshaketest helps to test that a port's handshakes go through a gate.
package handshaketest

import (
	"crypto/tls"
	"errors"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/handshake"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Dial returns a TCP connection that is closed with the test.
func Dial(t testing.TB, addr string) *net.TCPConn {
	t.Helper()
	conn, err := net.Dial("tcp", addr)
	check(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	return conn.(*net.TCPConn)
}

// Pair returns both ends of a loopback connection.
func Pair(t testing.TB) (client, server *net.TCPConn) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	defer l.Close()
	client = Dial(t, l.Addr().String())
	conn, err := l.Accept()
	check(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	return client, conn.(*net.TCPConn)
}

// Occupy takes a place until release is called or the test ends.
func Occupy(t testing.TB, gate *handshake.Gate) (release func()) {
	t.Helper()
	client, server := Pair(t)
	_, err := client.Write([]byte{0})
	check(t, err)
	c := gate.NewQueue().Begin(server, time.Time{}, nil)
	_, err = c.Read(make([]byte, 1))
	check(t, err)
	release = sync.OnceFunc(func() { c.Finish() })
	t.Cleanup(release)
	return release
}

// AwaitWaiting waits until exactly n handshakes wait at the gate.
func AwaitWaiting(t testing.TB, gate *handshake.Gate, n int) {
	t.Helper()
	await.Equal(t, "the handshakes wait", n, func() int { return gate.Stats().Waiting })
}

// Hello returns the first message of a TLS client.
func Hello() []byte {
	var sent recorder
	_ = tls.Client(&sent, &tls.Config{ServerName: "localhost"}).Handshake() // it fails at the first write
	return sent.first
}

type recorder struct {
	net.Conn
	first []byte
}

func (r *recorder) Write(b []byte) (int, error) {
	if r.first == nil {
		r.first = append(r.first, b...)
	}
	return 0, net.ErrClosed
}

// OutlastsTimeout checks that a login succeeds after it has waited for longer than the server's timeout. The gate must
// have one place. An attempt that fails is repeated, because a busy machine can use up the timeout by itself.
func OutlastsTimeout(t testing.TB, gate *handshake.Gate, timeout time.Duration, login func() error) {
	t.Helper()
	await.Until(t, "a login outlasts the timeout", func() error {
		release := Occupy(t, gate)
		defer release()
		result := make(chan error, 1)
		go func() { result <- login() }()
		await.True(t, "the handshake waits or ends", func() bool { return gate.Stats().Waiting > 0 || len(result) > 0 })
		time.Sleep(timeout)
		if len(result) > 0 {
			return errors.Join(errors.New("the login ended without a place"), <-result)
		}
		release()
		return <-result
	})
}
