package broker

import (
	"net"
	"os"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
)

// ownHosts knows the DNS names of this node. They follow the reloads of the peers and of the certificate.
type ownHosts struct {
	config *config.Config
	peers  func() []config.Peer
	secure *config.TLS // nil without a certificate
}

// has reports whether name is in admin_hosts, is the machine's, is in one of this node's addresses, or is covered by
// its certificate.
func (o ownHosts) has(name string) bool {
	c := o.config
	names := slices.Clone(c.AdminHosts)
	if machine, err := os.Hostname(); err == nil {
		names = append(names, machine)
	}
	addrs := []string{c.ListenAdmin, c.ListenClient, c.KafkaAddr, c.KafkaExternalAddr}
	for _, p := range o.peers() {
		if p.NodeID == c.NodeID {
			addrs = append(addrs, p.Addr, p.ClientAddr, p.KafkaAddr, p.KafkaExternalAddr)
		}
	}
	for _, addr := range addrs {
		if host, _, err := net.SplitHostPort(addr); err == nil && host != "" {
			names = append(names, host)
		}
	}
	isSame := func(own string) bool { return strings.EqualFold(strings.TrimSuffix(own, "."), name) }
	return slices.ContainsFunc(names, isSame) || (o.secure != nil && o.secure.Covers(name))
}
