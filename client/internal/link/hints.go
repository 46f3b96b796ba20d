package link

import (
	"net"
	"slices"
	"time"
)

const (
	// LeaderHintGrace applies when only some of the configured nodes name a leader at an unconfigured address. The
	// client tries that address once they have kept naming it for this long. The time equals three default leader
	// leases, after which followers no longer name a leader that has died.
	LeaderHintGrace = 3 * time.Second
	// ClusterSize is the number of nodes in a cluster. A client with this many configured addresses is assumed to know
	// every node.
	ClusterSize = 3
)

// unconfiguredLeaderHints decides when a search may follow a leader hint to an address that the Link was not given.
//
// A hint is the leader's address as the cluster knows it. Behind forwarded ports or NAT, that address may reach an
// unrelated broker, which would get the client's token. So a hint is followed only in two cases, in which the leader
// is not at one of the given addresses:
//
//   - Every given address names it. No node names itself, so none of them is that leader.
//   - Some given addresses are down or know no leader, and the hint has outlasted LeaderHintGrace. Until then one of
//     them may be the named node, just elected or just dead. This does not apply to a loopback hint when a whole
//     cluster was given: the likely cause is then a broken port forward, and the hint would reach the client's own
//     machine.
type unconfiguredLeaderHints struct {
	currentPassHints []leaderHint         // the hints received in the current pass over the nodes
	firstNamedAt     map[string]time.Time // by leader: when it was first named, if every pass since has named it
}

// leaderHint is one node's statement of where the leader is.
type leaderHint struct {
	fromAddr, leaderAddr string
	at                   time.Time
}

// chooseLeader returns the address of a hinted leader that may be tried, or "". unanimous is true if all configured
// nodes named that leader. The search calls it when every known address has failed in the current pass.
func (u *unconfiguredLeaderHints) chooseLeader(given, tried []string) (leader string, unanimous bool) {
	for _, h := range u.currentPassHints {
		if slices.Contains(tried, h.leaderAddr) {
			continue
		}
		dissents := func(addr string) bool {
			return !slices.ContainsFunc(u.currentPassHints,
				func(o leaderHint) bool { return o.fromAddr == addr && o.leaderAddr == h.leaderAddr })
		}
		if !slices.ContainsFunc(given, dissents) {
			return h.leaderAddr, true
		}
		since, held := u.firstNamedAt[h.leaderAddr]
		if held && h.at.Sub(since) >= LeaderHintGrace && (len(given) < ClusterSize || !isLoopback(h.leaderAddr)) {
			return h.leaderAddr, false
		}
	}
	return "", false
}

// endPass is called after each node has been tried once. It records when each newly hinted leader was first named, and
// forgets the leaders that no node named in this pass.
func (u *unconfiguredLeaderHints) endPass() {
	since := make(map[string]time.Time, len(u.currentPassHints))
	for _, h := range u.currentPassHints {
		first, held := u.firstNamedAt[h.leaderAddr]
		if !held {
			first = h.at
		}
		since[h.leaderAddr] = first
	}
	*u = unconfiguredLeaderHints{firstNamedAt: since}
}

// isLoopback reports whether addr reaches the machine that dials it.
func isLoopback(addr string) bool {
	host, _, _ := net.SplitHostPort(addr) // leaderAddrInError has checked it
	ip := net.ParseIP(host)
	return host == "localhost" || ip.IsLoopback() || ip.IsUnspecified()
}
