//go:build linux

package devcluster

import (
	"fmt"
	"net"
	"strconv"
)

// portReserver reserves loopback ports. It holds them until all are chosen, which keeps free ports apart.
type portReserver struct {
	first int // 0 picks free ports
	held  []net.Listener
}

// reserve sets addrs to consecutive ports, starting at offset from the first.
func (p *portReserver) reserve(offset int, addrs ...*string) error {
	for i, addr := range addrs {
		port := 0
		if p.first != 0 {
			port = p.first + offset + i
		}
		l, err := net.Listen("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(port)))
		if err != nil {
			return fmt.Errorf("%w: is a broker already running? Use --port 0 to pick free ports", err)
		}
		p.held = append(p.held, l)
		*addr = l.Addr().String()
	}
	return nil
}

func (p *portReserver) release() {
	for _, l := range p.held {
		l.Close()
	}
}

// optionalListener is a listener that the cluster can do without.
type optionalListener struct {
	name string
	// usualPort is the first node's port with the default --port, or 0 if offset applies there too.
	usualPort int
	// offset is how far a node's port is above its client port with any other --port.
	offset int
	addr   func(*process) *string
}

var (
	kafkaListener    = optionalListener{"Kafka", 9092, 6, func(n *process) *string { return &n.kafka }}
	rocketMQListener = optionalListener{"RocketMQ", 8081, 7, func(n *process) *string { return &n.rocketMQ }}
	// With --groups, etcd has WebSocket's usual port.
	wsListener = optionalListener{"WebSocket", 0, 8, func(n *process) *string { return &n.ws }}
)

// portOf returns a node's port. It depends on --port, so that clusters do not compete for one.
func (f *optionalListener) portOf(node, firstPort int) int {
	switch {
	case firstPort == 0:
		return 0
	case firstPort == defaultPort && f.usualPort != 0:
		return f.usualPort + node
	}
	return firstPort + portStep*node + f.offset
}

// place gives the first groups their ports, or none if one is taken. It returns the listeners that hold them.
func (f *optionalListener) place(d *cluster, firstPort, groups int) (held []net.Listener) {
	for i := range groups * groupSize {
		l, err := net.Listen("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(f.portOf(i, firstPort))))
		if err != nil {
			d.inv.Note("continuing without the %s listener: %v", f.name, err)
			return held
		}
		held = append(held, l)
	}
	for i, n := range d.nodes[:groups*groupSize] {
		*f.addr(n) = held[i].Addr().String()
	}
	return held
}
