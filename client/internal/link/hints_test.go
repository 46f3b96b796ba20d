package link

import (
	"testing"
	"time"
)

func TestUnlistedHints_AreFollowedOnlyWhenNoGivenAddressCanBeTheLeader(t *testing.T) {
	const far, other, local = "mq2:7188", "mq1:7188", "127.0.0.1:7188"
	// A round is what each given address names, "" if it is down or knows no leader. Rounds are LeaderHintGrace/2
	// apart.
	for name, tt := range map[string]struct {
		rounds [][]string
		want   string // after the last round; nothing before
	}{
		"one follower":                 {[][]string{{far}}, far},
		"only followers":               {[][]string{{local, local, local}}, local},
		"followers disagree":           {[][]string{{far, other}}, ""},
		"a dead leader is forgotten":   {[][]string{{"", far, far}, {"", far, far}, {"", "", ""}}, ""},
		"a new leader starts again":    {[][]string{{"", far, far}, {"", far, far}, {"", "", other}}, ""},
		"a gap starts again":           {[][]string{{"", far}, {"", ""}, {"", far}, {"", far}}, ""},
		"the leader has a new address": {[][]string{{"", far, far}, {"", far, far}, {"", far, far}}, far},
		"one of two followers is down": {[][]string{{"", local}, {"", local}, {"", local}}, local},
		"a port forward is broken":     {[][]string{{"", local, local}, {"", local, local}, {"", local, local}}, ""},
	} {
		var u unconfiguredLeaderHints
		var now time.Time
		for i, round := range tt.rounds {
			given := []string{"a:1", "b:1", "c:1"}[:len(round)]
			for j, leader := range round {
				if leader != "" {
					u.currentPassHints = append(u.currentPassHints, leaderHint{given[j], leader, now})
				}
			}
			want := ""
			if i == len(tt.rounds)-1 {
				want = tt.want
			}
			if got, _ := u.chooseLeader(given, given); got != want {
				t.Errorf("%s, round %d: chose %q, want %q", name, i, got, want)
			}
			u.endPass()
			now = now.Add(LeaderHintGrace / 2)
		}
	}
}
