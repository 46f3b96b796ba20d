package client

import (
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/protocol"
)

func TestFollowerAddrs_UseAdvertisedOnesOnlyWhereTheLeadersOwnWorks(t *testing.T) {
	t.Parallel()
	advertised := []string{"a:1", "b:1", "c:1"}
	for _, c := range []struct {
		name           string
		given          []string
		dialed, remote string
		want           []string
	}{
		{"the whole cluster", []string{"x:1", "y:1", "z:1"}, "x:1", "a:1", []string{"y:1", "z:1"}},
		{"one node", []string{"a:1"}, "a:1", "10.0.0.1:1", []string{"b:1", "c:1"}},
		{"one node by another name", []string{"x:1"}, "x:1", "a:1", []string{"b:1", "c:1"}},
		{"a follower", []string{"b:1"}, "a:1", "a:1", []string{"b:1", "c:1"}},
		{"a forwarded port", []string{"x:9"}, "x:9", "x:9", []string{"x:9", "x:9"}},
	} {
		if got := slices.Sorted(slices.Values(followerAddrs(c.given, c.dialed, c.remote, advertised))); !slices.Equal(got, c.want) {
			t.Errorf("%s: %v, want %v", c.name, got, c.want)
		}
	}
}

func TestReadRoute_SettlesOnlyAfterLookingForTheLeader(t *testing.T) {
	passed, soon, long := []string{"a:1"}, time.Now().Add(time.Hour), time.Now().Add(-leaderSearchTimeout)
	for _, c := range []struct {
		name  string
		route readNodeSelector
		role  protocol.NodeRole
		want  bool
	}{
		{"first contact", readNodeSelector{preference: ReadFollower}, protocol.NodeIsolated, false},
		{"the last node", readNodeSelector{rejectedNodes: passed, searchStart: soon}, protocol.NodeIsolated, true},
		{"during an election", readNodeSelector{rejectedNodes: passed, searchStart: soon}, protocol.NodeFollowing,
			false},
		{"an unreachable leader", readNodeSelector{rejectedNodes: passed, searchStart: long}, protocol.NodeFollowing,
			true},
		{"a follower is preferred", readNodeSelector{rejectedNodes: passed, searchStart: soon,
			preference: ReadFollower},
			protocol.NodeFollowing, true},
		{"only the leader", readNodeSelector{rejectedNodes: passed, searchStart: long, preference: ReadLeader},
			protocol.NodeIsolated, false},
		{"a consumer while there is a leader",
			readNodeSelector{rejectedNodes: passed, searchStart: long, nonLeaderMustBeIsolated: true},
			protocol.NodeFollowing, false},
	} {
		if got := c.route.acceptsNonLeader(&readConn{Conn: &link.Conn{Addr: "a:1"}, role: c.role}); got != c.want {
			t.Errorf("%s: %v", c.name, got)
		}
	}
}
