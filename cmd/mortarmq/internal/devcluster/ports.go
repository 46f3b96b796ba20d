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

const (
	// kafkaPort is the first node's Kafka port with the default --port.
	kafkaPort = 9092
	// kafkaOffset is how far a node's Kafka port is above its client port with any other --port.
	kafkaOffset = 6
)

// kafkaPortOf returns a node's Kafka port. It depends on --port, so that clusters do not compete for one.
func kafkaPortOf(node, firstPort int) int {
	switch firstPort {
	case 0:
		return 0
	case defaultPort:
		return kafkaPort + node
	}
	return firstPort + portStep*node + kafkaOffset
}

// placeKafka gives the first group Kafka ports, or none if one is taken. It returns the listeners that hold them.
func (d *cluster) placeKafka(firstPort int) (held []net.Listener) {
	for i := range groupSize {
		l, err := net.Listen("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(kafkaPortOf(i, firstPort))))
		if err != nil {
			d.inv.Note("continuing without the Kafka listener: %v", err)
			return held
		}
		held = append(held, l)
	}
	for i, n := range d.nodes[:groupSize] {
		n.kafka = held[i].Addr().String()
	}
	return held
}
