package cli

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net"
	"os/exec"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// forwardPorts forwards a free port to clientAddr and the port two above it to adminAddr, and returns the first.
func forwardPorts(t *testing.T, clientAddr, adminAddr string) string {
	t.Helper()
	for range 100 {
		first, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { first.Close() })
		if second, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", first.Addr().(*net.TCPAddr).Port+2)); err == nil {
			t.Cleanup(func() { second.Close() })
			go forward(first, clientAddr)
			go forward(second, adminAddr)
			return first.Addr().String()
		}
	}
	t.Fatal("no free pair of ports")
	return ""
}

func forward(ln net.Listener, target string) {
	for in, err := ln.Accept(); err == nil; in, err = ln.Accept() {
		out, err := net.Dial("tcp", target)
		if err != nil {
			in.Close()
			continue
		}
		go func() { io.Copy(in, out); in.Close() }()
		go func() { io.Copy(out, in); out.Close() }()
	}
}

func TestAdmin_GuessedPortOfAnotherBrokerIsNotActedOn(t *testing.T) {
	t.Parallel()
	d, other := startQueue(t, "bad\n"), start(t)
	reject(t, d, "t", "w", 1)
	waitDLQ(t, d, "t", "w", 1)
	run(t, other, 0, "", "topics", "create", "t", "--partitions", "1")
	right, crossed := forwardPorts(t, d.ClientAddr, d.AdminAddr), forwardPorts(t, d.ClientAddr, other.AdminAddr)
	for _, args := range []string{"dlq redrive w", "sub t --group w --exit-empty", "groups delete w --topic t"} {
		through := func(server string) ([]byte, error) {
			return exec.CommandContext(t.Context(), site.Program(t, "mortarmq"),
				strings.Fields(args+" --timeout 1m --server "+server)...).CombinedOutput()
		}
		if out, err := through(crossed); err == nil || !bytes.Contains(out, []byte("different broker")) {
			t.Fatalf("%s with crossed ports: %v: %s", args, err, out)
		}
		if out, err := through(right); err != nil {
			t.Errorf("%s: %v: %s", args, err, out)
		}
	}
}

// version1Listener refuses protocol version 2, as a broker without FETCH does.
type version1Listener struct{ net.Listener }

type peekedConn struct {
	net.Conn
	r *bufio.Reader
}

func (c peekedConn) Read(b []byte) (int, error) { return c.r.Read(b) }

func (l version1Listener) Accept() (net.Conn, error) {
	connect := (&protocol.Connect{Version: protocol.WireVersion}).AppendFrame(nil)
	for {
		nc, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		r := bufio.NewReader(nc)
		if first, _ := r.Peek(len(connect)); bytes.Equal(first, connect) {
			return peekedConn{nc, r}, nil
		}
		nc.Write(protocol.AppendErr(nil, protocol.CodeUnsupportedVersion, protocol.OpConnect, ""))
		nc.Close()
	}
}

func TestVersion1_ReadsFallBackAndPropertiesAreRefused(t *testing.T) {
	t.Parallel()
	d := start(t)
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	go forward(version1Listener{ln}, d.ClientAddr)
	old := &harness.Daemon{ClientAddr: ln.Addr().String(), AdminAddr: d.AdminAddr}
	run(t, old, 0, "", "topics", "create", "t", "--partitions", "2")
	run(t, old, 0, "", "pub", "t", "bad0", "--partition", "0")
	run(t, old, 0, "", "pub", "t", "bad1", "--partition", "1")
	run(t, old, 4, "", "pub", "t", "tagged", "--partition", "1", "--tag", "x")
	wantOutput(t, run(t, old, 0, "", "sub", "t", "--partition", "1", "--exit-empty"), "bad1\n")
	reject(t, d, "t", "w", 2)
	waitDLQ(t, d, "t", "w", 2)
	exported := run(t, old, 0, "", "dlq", "export", "w")
	wantCount(t, exported, `"value":"bad`, 2)
	wantOutput(t, exported, run(t, d, 0, "", "dlq", "export", "w"))
	wantCount(t, run(t, d, 0, "", "groups", "list"), protocol.LookPrefix, 0)
}
