package link

import (
	"math/rand/v2"
	"slices"

	"github.com/mortarmq/mortarmq/protocol"
)

// maxBalancerAttempts is how many connections are opened to a load balancer in one search for a certain node.
const maxBalancerAttempts = 12

// nodeDirectory knows which node is at which address. Nodes report their leader by its id, because a client may know
// them by other addresses than those that they advertise.
type nodeDirectory struct {
	advertised []protocol.NodeAddr
	reached    map[string]reachedNode // by the address that was dialed
	// advertisedWorkFor holds the configured addresses of the time when a node was reached at its own advertised
	// address. Until that has happened, advertised addresses are not used: behind forwarded ports or NAT, they may
	// lead to an unrelated broker.
	advertisedWorkFor []string

	// lastFailed is the node to try last, if hasFailed is set.
	lastFailed uint16
	hasFailed  bool
}

type reachedNode struct {
	id         uint16
	isBalancer bool // the address has led to different nodes
}

// record notes that a connection to addr has reached the node that sent report.
func (d *nodeDirectory) record(addr string, report *protocol.Leadership, configured []string) {
	if d.reached == nil {
		d.reached = map[string]reachedNode{}
	}
	before, known := d.reached[addr]
	d.reached[addr] = reachedNode{report.NodeID, before.isBalancer || (known && before.id != report.NodeID)}
	d.advertised = report.Nodes
	if slices.Contains(report.Nodes, protocol.NodeAddr{NodeID: report.NodeID, Addr: addr}) {
		d.advertisedWorkFor = configured
	}
}

func (d *nodeDirectory) setFailed(node uint16) { d.lastFailed, d.hasFailed = node, true }

// nodeAt returns the node that addr is expected to reach. ok is false for an unknown address or a load balancer.
func (d *nodeDirectory) nodeAt(addr string) (id uint16, ok bool) {
	if node, known := d.reached[addr]; known {
		return node.id, !node.isBalancer
	}
	for _, node := range d.advertised {
		if node.Addr == addr {
			return node.NodeID, true
		}
	}
	return 0, false
}

func (d *nodeDirectory) isAt(node uint16, addr string) bool {
	id, ok := d.nodeAt(addr)
	return ok && id == node
}

// addrsOf returns those of addrs that are expected to reach the given node.
func (d *nodeDirectory) addrsOf(node uint16, addrs []string) []string {
	return slices.DeleteFunc(slices.Clone(addrs), func(addr string) bool { return !d.isAt(node, addr) })
}

// usableAddrs returns the configured addresses and, if those are too few and it is safe, the advertised ones.
func (d *nodeDirectory) usableAddrs(configured []string) []string {
	addrs := slices.Clone(configured)
	if len(configured) >= ClusterSize || !slices.Equal(d.advertisedWorkFor, configured) {
		return addrs
	}
	for _, node := range d.advertised {
		if node.Addr != "" && !slices.Contains(addrs, node.Addr) {
			addrs = append(addrs, node.Addr)
		}
	}
	return addrs
}

// candidatesFor returns the addresses that may reach the given node, the most likely first.
func (d *nodeDirectory) candidatesFor(node uint16, configured []string) []string {
	addrs := d.addrsOf(node, d.usableAddrs(configured))
	for _, addr := range configured {
		if _, known := d.nodeAt(addr); !known {
			addrs = append(addrs, addr)
		}
	}
	return d.repeatBalancers(addrs)
}

// candidatesExcept returns the addresses that may reach another node than the winner of e. They are in random order,
// which spreads the clients over the followers, except that the node that failed last comes last.
func (d *nodeDirectory) candidatesExcept(e *election, configured []string) []string {
	usable := d.usableAddrs(configured)
	rand.Shuffle(len(usable), func(i, j int) { usable[i], usable[j] = usable[j], usable[i] })
	var first, last []string
	for _, addr := range usable {
		switch {
		case e.epoch != 0 && d.isAt(e.winner, addr):
			if len(usable) == 1 {
				last = append(last, addr) // it may turn out to be a load balancer
			}
		case d.hasFailed && d.isAt(d.lastFailed, addr):
			last = append(last, addr)
		default:
			first = append(first, addr)
		}
	}
	return d.repeatBalancers(append(first, last...))
}

// repeatBalancers appends further attempts for each load balancer in addrs.
func (d *nodeDirectory) repeatBalancers(addrs []string) []string {
	for _, addr := range slices.Clone(addrs) {
		if d.reached[addr].isBalancer {
			addrs = append(addrs, slices.Repeat([]string{addr}, maxBalancerAttempts-1)...)
		}
	}
	return addrs
}
