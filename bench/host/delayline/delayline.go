// Package delayline gives TCP connections to loopback addresses a real round trip. It delays IP packets, so unlike a
// proxy, it lets socket buffers and congestion control limit the rate.
//
// The clients' sockets are in a new network namespace, whose only route leads to the host's loopback addresses:
//
//	client - TUN device in the namespace - this process - TUN device of the host - server
//
// The kernel removes the namespace, the devices and their routes when the process ends.
package delayline

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"sync"
	"time"
)

const (
	// maxPackets bounds the packets that are delayed in one direction. As many wait in the device, which drops the rest.
	maxPackets = 4096
	// maxPacketBytes holds the largest IP packet and the device's header.
	maxPacketBytes = 65 << 10
)

// Line is a delayed path to the host's loopback addresses. It is safe for concurrent use.
type Line struct {
	clients                    namespace
	clientDevice, serverDevice *os.File
	forwarders                 sync.WaitGroup
}

// Supported returns an error if this process cannot open a Line.
func Supported() error {
	l, err := Open(0)
	if err != nil {
		return fmt.Errorf("a delayed network needs root, iproute2 and /dev/net/tun: %w", err)
	}
	return l.Close()
}

// Open returns a line that delays the packets of each direction by at least half of roundTrip.
func Open(roundTrip time.Duration) (*Line, error) {
	clients, err := newNamespace()
	if err != nil {
		return nil, err
	}
	l := &Line{clients: clients}
	if err := l.openDevices(); err != nil {
		_ = l.Close() // it fails for the devices that were not opened
		return nil, err
	}
	l.forward(l.clientDevice, l.serverDevice, roundTrip/2)
	l.forward(l.serverDevice, l.clientDevice, roundTrip/2)
	return l, nil
}

func (l *Line) openDevices() (err error) {
	// RFC 2544 reserves these addresses for benchmarks. A random one lets several lines exist at once.
	clientAddr := fmt.Sprintf("198.18.%d.%d/32", rand.N(256), 1+rand.N(254))
	l.serverDevice, err = openDevice(clientAddr)
	if err != nil {
		return err
	}
	return l.clients.run(func() (err error) {
		l.clientDevice, err = openDevice("127.0.0.0/8")
		if err != nil {
			return err
		}
		return runIP("address", "add", clientAddr, "dev", l.clientDevice.Name())
	})
}

// Dial opens a TCP connection to an IPv4 loopback address through the line.
func (l *Line) Dial(ctx context.Context, _, addr string) (conn net.Conn, err error) {
	err = l.clients.run(func() (err error) {
		// With a single address family, the dialer creates the socket on the calling thread.
		conn, err = new(net.Dialer).DialContext(ctx, "tcp4", addr)
		return err
	})
	return conn, err
}

// Close removes the line. Connections that are still open receive nothing more.
func (l *Line) Close() error {
	err := errors.Join(l.clientDevice.Close(), l.serverDevice.Close(), l.clients.file.Close())
	l.forwarders.Wait()
	return err
}

type packet struct {
	due  time.Time
	size int
	buf  [maxPacketBytes]byte
}

var packetPool = sync.Pool{New: func() any { return new(packet) }}

// forward starts to copy packets with a delay, until from is closed.
func (l *Line) forward(from, to *os.File, delay time.Duration) {
	queue := make(chan *packet, maxPackets)
	l.forwarders.Go(func() {
		defer close(queue)
		for {
			p := packetPool.Get().(*packet)
			n, err := from.Read(p.buf[:])
			if err != nil {
				return
			}
			p.size, p.due = n, time.Now().Add(delay)
			queue <- p
		}
	})
	l.forwarders.Go(func() {
		for p := range queue {
			time.Sleep(time.Until(p.due))
			_, _ = to.Write(p.buf[:p.size]) // TCP retransmits a lost packet
			packetPool.Put(p)
		}
	})
}
