package harness

import (
	"math/rand/v2"
	"net"
	"strconv"
	"syscall"
)

// Lasting ports are below those that the kernel gives to outgoing connections.
const (
	firstPort = 10_000
	ports     = 20_000
)

// LastingAddr returns a loopback address at which a broker can be restarted. A port of 127.0.0.1 may be taken in the
// meantime by an outgoing connection, but nobody else uses a random host of 127.0.0.0/8.
func LastingAddr() string {
	host := net.IPv4(127, byte(1+rand.N(254)), byte(rand.N(256)), byte(1+rand.N(254)))
	return net.JoinHostPort(host.String(), strconv.Itoa(firstPort+rand.N(ports)))
}

// DrawAddrs gives every port of the nodes a lasting address. All are on one host, so one certificate covers them.
func DrawAddrs(nodes ...*Node) error {
	var addrs []*string
	for _, n := range nodes {
		addrs = append(addrs, &n.ClientAddr, &n.PeerAddr, &n.AdminAddr, &n.KafkaAddr, &n.WebSocketAddr, &n.RocketMQAddr)
	}
	return drawAddrs(addrs...)
}

func drawAddrs(addrs ...*string) (err error) {
	for range portAttempts {
		if err = tryAddrs(addrs); err == nil {
			break
		}
	}
	return err
}

// tryAddrs draws consecutive ports and checks that they are free.
func tryAddrs(addrs []*string) error {
	host, _, err := net.SplitHostPort(LastingAddr())
	if err != nil {
		return err
	}
	// A child that is forked meanwhile would hold a listener's port until its exec, perhaps past the broker's start.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	first := firstPort + rand.N(ports-len(addrs))
	for i, addr := range addrs {
		*addr = net.JoinHostPort(host, strconv.Itoa(first+i))
		l, err := net.Listen("tcp", *addr)
		if err != nil {
			return err
		}
		l.Close()
	}
	return nil
}
