package peer

import (
	"fmt"
	"maps"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
)

// addresses are the current values of Options.Peers and Options.ClientAddrs. They are immutable.
type addresses struct {
	peers, clients map[replica.NodeID]string
}

// SetAddrs replaces Options.Peers and Options.ClientAddrs. The peers must be the same nodes as before. Established
// connections stay; the next attempt to connect uses the new address.
func (t *Transport) SetAddrs(peers, clients map[replica.NodeID]string) error {
	if !maps.EqualFunc(peers, t.opt.Peers, func(_, _ string) bool { return true }) {
		return fmt.Errorf("peer transport: the set of nodes cannot change from %v to %v", t.opt.Peers, peers)
	}
	o := t.opt
	o.Peers, o.ClientAddrs = maps.Clone(peers), maps.Clone(clients)
	if err := o.validate(); err != nil {
		return fmt.Errorf("peer transport: %w", err)
	}
	t.addrs.Store(&addresses{o.Peers, o.ClientAddrs})
	return nil
}

// addr returns where the link's peer listens.
func (l *link) addr() string { return l.t.addrs.Load().peers[l.peerID] }
