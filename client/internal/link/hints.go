package link

import (
	"net"
	"slices"
	"time"
)

const (
	// HintGrace is how long nodes must keep naming an unlisted leader before it is tried without the agreement of all
	// given addresses. It is three default leases, after which followers no longer name a leader that has died.
	HintGrace = 3 * time.Second
	// ClusterSize is the number of given addresses that is taken to be a whole cluster.
	ClusterSize = 3
)

// unlistedHints decides when a search may follow a leader hint to an address that the Link was not given.
//
// A hint is the leader's address as the cluster knows it. Behind forwarded ports or NAT it may reach an unrelated
// broker, and protocol version 1 cannot tell the two apart. So a hint is followed only when the leader is not behind
// one of the given addresses:
//
//   - Every given address names it. No node names itself, so none of them is that leader.
//   - Some given addresses are down or know no leader, and the hint has outlasted HintGrace. Until then one of them may
//     be the named node, just elected or just dead. This does not apply to a loopback hint when a whole cluster was
//     given: the likely cause is then a broken port forward, and the hint would reach the client's own machine.
type unlistedHints struct {
	thisRound    []leaderHint         // the hints received in this round
	firstNamedAt map[string]time.Time // by leader: when it was first named, if every round since has named it
}

// leaderHint is one node's statement of where the leader is.
type leaderHint struct {
	from, leader string
	at           time.Time
}

// chooseLeader returns a leader that may be tried, or "". It is called when every known address has failed in this
// round.
func (u *unlistedHints) chooseLeader(given, tried []string) (leader string, unanimous bool) {
	for _, h := range u.thisRound {
		if slices.Contains(tried, h.leader) {
			continue
		}
		dissents := func(addr string) bool {
			return !slices.ContainsFunc(u.thisRound,
				func(o leaderHint) bool { return o.from == addr && o.leader == h.leader })
		}
		if !slices.ContainsFunc(given, dissents) {
			return h.leader, true
		}
		since, held := u.firstNamedAt[h.leader]
		if held && h.at.Sub(since) >= HintGrace && (len(given) < ClusterSize || !isLoopback(h.leader)) {
			return h.leader, false
		}
	}
	return "", false
}

// endRound starts the grace period of new hints and forgets those that no node repeated.
func (u *unlistedHints) endRound() {
	since := make(map[string]time.Time, len(u.thisRound))
	for _, h := range u.thisRound {
		first, held := u.firstNamedAt[h.leader]
		if !held {
			first = h.at
		}
		since[h.leader] = first
	}
	*u = unlistedHints{firstNamedAt: since}
}

// isLoopback reports whether addr reaches the machine that dials it.
func isLoopback(addr string) bool {
	host, _, _ := net.SplitHostPort(addr) // leaderOf has checked it
	ip := net.ParseIP(host)
	return host == "localhost" || ip.IsLoopback() || ip.IsUnspecified()
}
