// Package dnstest provides name servers on loopback for tests.
package dnstest

import (
	"context"
	"net"
	"testing"
	"time"

	"golang.org/x/net/dns/dnsmessage"
)

// Name is a host name that only this package's server knows.
const Name = "broker.mortarmq.test"

// Silent is the delay of a server that never responds.
const Silent = time.Duration(-1)

// Use sends this process's lookups to a server that resolves every name to 127.0.0.1 after a delay, which is how a
// resolver behaves whose first server is silent. The test must not be parallel.
func Use(t *testing.T, delay time.Duration) {
	server, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go serve(server, delay)
	former := net.DefaultResolver
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		// A lookup can outlast the test, and a Dialer would read net.DefaultResolver while the cleanup restores it.
		return net.DialUDP("udp", nil, server.LocalAddr().(*net.UDPAddr))
	}}
	t.Cleanup(func() {
		net.DefaultResolver = former
		_ = server.Close()
	})
}

func serve(server net.PacketConn, delay time.Duration) {
	for {
		packet := make([]byte, 1500)
		n, from, err := server.ReadFrom(packet)
		if err != nil {
			return
		}
		var m dnsmessage.Message
		if delay == Silent || m.Unpack(packet[:n]) != nil || len(m.Questions) != 1 {
			continue
		}
		m.Response, m.Authoritative = true, true
		if q := m.Questions[0]; q.Type == dnsmessage.TypeA {
			m.Answers = []dnsmessage.Resource{{
				Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class},
				Body:   &dnsmessage.AResource{A: [4]byte{127, 0, 0, 1}},
			}}
		}
		if response, err := m.Pack(); err == nil {
			time.AfterFunc(delay, func() { _, _ = server.WriteTo(response, from) }) // the test may have ended
		}
	}
}
