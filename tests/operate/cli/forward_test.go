package cli

import (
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

func TestCommands_RefuseAnOlderBroker(t *testing.T) {
	t.Parallel()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	go func() {
		for nc, err := ln.Accept(); err == nil; nc, err = ln.Accept() {
			nc.Read(make([]byte, 1024))
			nc.Write(protocol.AppendErr(nil, protocol.CodeUnsupportedVersion, protocol.OpConnect, "")) // as 0.1.0 does
			nc.Close()
		}
	}()
	older := &harness.Daemon{ClientAddr: ln.Addr().String(), AdminAddr: ln.Addr().String()}
	wantError(t, older, 4, "older than 0.9.0: upgrade the brokers first", "pub", "t", "x")
}
