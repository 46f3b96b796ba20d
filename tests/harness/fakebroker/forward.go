package fakebroker

import (
	"io"
	"net"
	"sync/atomic"
)

// Forwarder is a TCP proxy on the loopback interface. It stands in for a forwarded port or a load balancer.
type Forwarder struct {
	ln      net.Listener
	targets atomic.Pointer[[]string]
}

// Forward starts a Forwarder; see Route.
func Forward(targets ...string) (*Forwarder, error) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	f := &Forwarder{ln: ln}
	f.Route(targets...)
	go func() {
		for turn := 0; ; turn++ {
			nc, err := ln.Accept()
			if err != nil {
				return
			}
			targets := *f.targets.Load()
			go splice(nc, targets[turn%len(targets)])
		}
	}()
	return f, nil
}

// Addr returns the address that clients dial.
func (f *Forwarder) Addr() string { return f.ln.Addr().String() }

// Route sends new connections to the targets, at least one, in turn. Open connections stay where they are.
func (f *Forwarder) Route(targets ...string) { f.targets.Store(&targets) }

// Close stops accepting. An open connection ends when either side closes it.
func (f *Forwarder) Close() { _ = f.ln.Close() }

func splice(front net.Conn, target string) {
	defer front.Close()
	back, err := net.Dial("tcp", target)
	if err != nil {
		return
	}
	go func() {
		defer back.Close()
		_, _ = io.Copy(back, front)
	}()
	_, _ = io.Copy(front, back)
}
