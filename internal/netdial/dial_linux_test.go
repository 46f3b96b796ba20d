package netdial

import (
	"context"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// listenWithFullBacklog returns an address whose listen backlog is full, so that connecting to it hangs.
func listenWithFullBacklog(t *testing.T) (ip netip.Addr, port uint16) {
	t.Helper()
	ip = netip.MustParseAddr("127.0.0.2")
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Close(fd) })
	if err := unix.Bind(fd, &unix.SockaddrInet4{Addr: ip.As4()}); err != nil {
		t.Fatal(err)
	}
	if err := unix.Listen(fd, 0); err != nil {
		t.Fatal(err)
	}
	sa, err := unix.Getsockname(fd)
	if err != nil {
		t.Fatal(err)
	}
	port = uint16(sa.(*unix.SockaddrInet4).Port)
	for {
		conn, err := net.DialTimeout("tcp", netip.AddrPortFrom(ip, port).String(), time.Second)
		if err != nil {
			return ip, port
		}
		t.Cleanup(func() { _ = conn.Close() })
	}
}

func TestDial_TriesEveryAddressOfAName(t *testing.T) {
	t.Parallel()
	dead, port := listenWithFullBacklog(t)
	l, err := net.Listen("tcp", net.JoinHostPort("127.0.0.3", strconv.Itoa(int(port))))
	if err != nil {
		t.Skipf("somebody else has the port: %v", err)
	}
	defer l.Close()
	d := Dialer{PerAddressTimeout: time.Second, Lookup: func(_ context.Context, host string) ([]net.IPAddr, error) {
		if host != "node" {
			t.Errorf("looked up %q", host)
		}
		return []net.IPAddr{{IP: dead.AsSlice()}, {IP: net.IPv4(127, 0, 0, 3)}}, nil
	}}
	addr := net.JoinHostPort("node", strconv.Itoa(int(port)))
	conn, err := d.Dial(t.Context(), addr)
	if err != nil {
		t.Fatal(err)
	}
	_ = conn.Close()
	_ = l.Close()
	if _, err := d.Dial(t.Context(), addr); err == nil || !strings.Contains(err.Error(), "127.0.0.2") || !strings.Contains(err.Error(), "127.0.0.3") {
		t.Errorf("both are dead: %v", err)
	}
}
