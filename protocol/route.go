package protocol

import (
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// Limits of routes.
const (
	// MaxShares is the most replica groups that one topic can be spread over.
	MaxShares = 128
	// MaxShareAddrs is the most client addresses of one replica group.
	MaxShareAddrs = 8
	// MaxShareAddrLen is the longest address, in bytes.
	MaxShareAddrLen = 255
	// MaxReplicaGroupLen is the longest name of a replica group, in bytes.
	MaxReplicaGroupLen = 63
	// MaxRoutePartitions is the most partitions of a spread topic over all its shares.
	MaxRoutePartitions = AnyPartition - 1
	// MaxRouteLen is the largest encoded route, in bytes.
	MaxRouteLen = 60 << 10
)

// RouteState is the stage of a spread topic's life. It never goes back.
type RouteState uint8

// The states of a route.
const (
	// RoutePlacing reserves the name and the partitions. Clients cannot use the topic yet.
	RoutePlacing RouteState = iota + 1
	// RouteActive is the state in which the topic is used.
	RouteActive
	// RouteDeleting deletes the local share with its messages and consumer groups. The name stays reserved.
	RouteDeleting
	// RouteDeleted removes the route from a group that holds no share, and frees the name. It occurs only in SET_ROUTE.
	RouteDeleted
)

// String returns the state's name in lower case.
func (s RouteState) String() string {
	if s < RoutePlacing || s > RouteDeleted {
		return fmt.Sprintf("state %d", uint8(s))
	}
	return [...]string{"placing", "active", "deleting", "deleted"}[s-RoutePlacing]
}

// Share is the part of a spread topic that one replica group holds, as a local topic of the same name.
type Share struct {
	// Group is the name of the replica group.
	Group string
	// ClusterID is what the group's nodes report in ConnectResult. It changes when the group is restored from a backup.
	ClusterID [16]byte
	// Addrs are the client addresses of the group's nodes, as host:port.
	Addrs      []string
	Partitions uint16
}

// TopicRoute says where the partitions of a spread topic are. Global partition numbers run through the shares in order.
type TopicRoute struct {
	Topic string
	// ID tells apart the topics that have had this name. It is not 0, and is never used for another topic.
	ID uint64
	// Epoch starts at 1 or above and rises with every change of the route.
	Epoch uint64
	State RouteState
	// KeyPartitions is the modulus for keys: the number of partitions that the topic was created with.
	KeyPartitions uint16
	Shares        []Share
}

// Partitions returns the number of partitions in all shares.
func (r *TopicRoute) Partitions() int { return r.FirstPartition(len(r.Shares)) }

// FirstPartition returns the global number of a share's local partition 0.
func (r *TopicRoute) FirstPartition(share int) int {
	first := 0
	for i := range share {
		first += int(r.Shares[i].Partitions)
	}
	return first
}

// Locate returns the index of the share that holds a global partition, and the partition's number there.
func (r *TopicRoute) Locate(partition int) (share int, local uint16, ok bool) {
	for i := 0; i < len(r.Shares) && partition >= 0; i++ {
		n := int(r.Shares[i].Partitions)
		if partition < n {
			return i, uint16(partition), true
		}
		partition -= n
	}
	return 0, 0, false
}

// KeyPartition returns the global partition of a key, in a topic with the default KeyHash.
func (r *TopicRoute) KeyPartition(key []byte) int { return int(Route(key, r.KeyPartitions)) }

// ShareOf returns the index of the share that a replica group holds, or -1.
func (r *TopicRoute) ShareOf(clusterID [16]byte) int {
	return slices.IndexFunc(r.Shares, func(s Share) bool { return s.ClusterID == clusterID })
}

// Clone returns a copy that shares no memory with r.
func (r *TopicRoute) Clone() TopicRoute {
	c := *r
	c.Shares = slices.Clone(r.Shares)
	for i := range c.Shares {
		c.Shares[i].Addrs = slices.Clone(c.Shares[i].Addrs)
	}
	return c
}

// Equal reports whether two routes are the same in every field.
func (r *TopicRoute) Equal(o *TopicRoute) bool {
	return r.Topic == o.Topic && r.ID == o.ID && r.Epoch == o.Epoch && r.State == o.State && r.KeyPartitions == o.KeyPartitions &&
		slices.EqualFunc(r.Shares, o.Shares, func(a, b Share) bool {
			return a.Group == b.Group && a.ClusterID == b.ClusterID && a.Partitions == b.Partitions && slices.Equal(a.Addrs, b.Addrs)
		})
}

// Validate checks a route. The error wraps CodeInvalidTopic or CodeInvalidRoute.
func (r *TopicRoute) Validate() error {
	if err := ValidateTopic([]byte(r.Topic)); err != nil {
		return err
	}
	if problem := r.problem(); problem != "" {
		return &nameError{fmt.Sprintf("route of topic %s: %s", quoteName([]byte(r.Topic)), problem), CodeInvalidRoute}
	}
	return nil
}

func (r *TopicRoute) problem() string {
	switch {
	case r.ID == 0 || r.Epoch == 0:
		return "the id and the epoch must not be 0"
	case r.State < RoutePlacing || r.State > RouteDeleted:
		return fmt.Sprintf("%v is not defined", r.State)
	case len(r.Shares) == 0 || len(r.Shares) > MaxShares:
		return fmt.Sprintf("%d shares, must be 1 to %d", len(r.Shares), MaxShares)
	}
	total, keysFit := 0, false
	for i := range r.Shares {
		s := &r.Shares[i]
		if err := s.Validate(); err != nil {
			return fmt.Sprintf("share %d: %v", i, err)
		}
		if j := slices.IndexFunc(r.Shares[:i], func(o Share) bool { return o.Group == s.Group || o.ClusterID == s.ClusterID }); j >= 0 {
			return fmt.Sprintf("shares %d and %d have the same replica group name or cluster id; a group holds at most one share", j, i)
		}
		total += int(s.Partitions)
		keysFit = keysFit || total == int(r.KeyPartitions)
	}
	switch {
	case total > MaxRoutePartitions:
		return fmt.Sprintf("%d partitions, at most %d are allowed", total, MaxRoutePartitions)
	case !keysFit:
		return fmt.Sprintf("the key modulus %d must be the number of partitions in the first one or more shares", r.KeyPartitions)
	case r.EncodedLen() > MaxRouteLen:
		return fmt.Sprintf("%d bytes when encoded, at most %d are allowed; use shorter addresses", r.EncodedLen(), MaxRouteLen)
	}
	return ""
}

// Validate checks a share on its own. The error wraps CodeInvalidRoute.
func (s *Share) Validate() error {
	if err := ValidateReplicaGroup(s.Group); err != nil {
		return err
	}
	problem := ""
	switch {
	case s.ClusterID == [16]byte{}:
		problem = "has no cluster id"
	case s.Partitions == 0:
		problem = "has no partitions"
	case len(s.Addrs) == 0 || len(s.Addrs) > MaxShareAddrs:
		problem = fmt.Sprintf("has %d addresses, must be 1 to %d", len(s.Addrs), MaxShareAddrs)
	default:
		i := slices.IndexFunc(s.Addrs, func(addr string) bool { return !validAddr(addr) })
		if i < 0 {
			return nil
		}
		problem = fmt.Sprintf("has the address %s, which is not host:port in at most %d bytes", quoteName([]byte(s.Addrs[i])), MaxShareAddrLen)
	}
	return &nameError{fmt.Sprintf("replica group %q %s", s.Group, problem), CodeInvalidRoute}
}

// ValidateReplicaGroup checks the name of a replica group. The error wraps CodeInvalidRoute.
func ValidateReplicaGroup(name string) error {
	if len(name) > MaxReplicaGroupLen || !isHostName(name) {
		return &nameError{fmt.Sprintf("replica group name %s must be 1 to %d ASCII letters, digits, '-', '_' or '.', and start with a letter or digit",
			quoteName([]byte(name)), MaxReplicaGroupLen), CodeInvalidRoute}
	}
	return nil
}

func validAddr(addr string) bool {
	colon := strings.LastIndexByte(addr, ':')
	if colon < 0 || len(addr) > MaxShareAddrLen {
		return false
	}
	if port, err := strconv.ParseUint(addr[colon+1:], 10, 16); err != nil || port == 0 {
		return false
	}
	if ip, err := netip.ParseAddrPort(addr); err == nil {
		return ip.Addr().Zone() == "" // a zone has no meaning on the client's host
	}
	return isHostName(addr[:colon])
}

func isHostName(s string) bool {
	for i, c := range []byte(s) {
		alphanumeric := ('a' <= c && c <= 'z') || ('A' <= c && c <= 'Z') || ('0' <= c && c <= '9')
		if !alphanumeric && (i == 0 || (c != '-' && c != '_' && c != '.')) {
			return false
		}
	}
	return s != ""
}
