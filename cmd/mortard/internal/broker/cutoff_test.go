package broker

import (
	"testing"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/net/peer"
)

func TestOthersMayServe_IsFalseDuringAnElection(t *testing.T) {
	gone := peer.Neighbor{}
	healthy := peer.Neighbor{Connected: true, Status: &peerwire.Status{Healthy: true}}
	leaderless := peer.Neighbor{Connected: true, Status: &peerwire.Status{}}
	for name, tc := range map[string]struct {
		neighbors         []peer.Neighbor
		wonElection, want bool
	}{
		"an isolated follower":        {[]peer.Neighbor{gone, gone}, false, true},
		"an isolated leader":          {[]peer.Neighbor{gone, gone}, true, true},
		"no link to the leader":       {[]peer.Neighbor{gone, healthy}, false, true},
		"the leader has died":         {[]peer.Neighbor{gone, leaderless}, false, false},
		"a neighbor has just started": {[]peer.Neighbor{gone, {Connected: true}}, false, false},
		"about to serve":              {[]peer.Neighbor{gone, healthy}, true, false},
		"a transfer":                  {[]peer.Neighbor{healthy, healthy}, false, false},
	} {
		if got := othersMayServe(tc.neighbors, tc.wonElection); got != tc.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
