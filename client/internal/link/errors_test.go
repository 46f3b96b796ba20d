package link

import (
	"errors"
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
)

// What a node has said is reported, not that another one was down after that.
func TestMostInformative_PrefersWhatANodeSays(t *testing.T) {
	readOnly := &protocol.Error{Code: protocol.CodeMetadataReadOnly}
	moved := &protocol.Error{Code: protocol.CodeStaleLeaderEpoch, Message: "leader=2 10.0.0.3:7188"}
	down, leaderDown := errors.New("connect to 10.0.0.2:7188: refused"), errors.New("connect to 10.0.0.3:7188: refused")
	for name, c := range map[string]struct {
		failures []error
		want     []error
	}{
		"nothing said":              {[]error{down, leaderDown}, []error{leaderDown}},
		"said before":               {[]error{readOnly, down}, []error{readOnly}},
		"said after":                {[]error{down, readOnly}, []error{readOnly}},
		"said twice":                {[]error{readOnly, down, moved, down}, []error{moved}},
		"the leader is down":        {[]error{moved, down, leaderDown}, []error{moved, leaderDown}},
		"the leader is down, again": {[]error{moved, leaderDown, down, leaderDown}, []error{moved, leaderDown}},
		"the leader is named again": {[]error{moved, leaderDown, moved}, []error{moved, leaderDown}},
		"another one is named":      {[]error{moved, leaderDown, readOnly}, []error{readOnly}},
	} {
		var last error
		for _, err := range c.failures {
			last = MoreInformativeError(last, err)
		}
		for _, err := range c.want {
			if !errors.Is(last, err) {
				t.Errorf("%s: %v isn't told, but %v", name, err, last)
			}
		}
		if len(last.Error()) > 200 {
			t.Errorf("%s: %v", name, last)
		}
	}
}

func TestCallFailures_KeepTheRefusalOfTheLeaderThatFollowersName(t *testing.T) {
	const leader, follower = "10.0.0.3:7188", "10.0.0.1:7188"
	fenced := &protocol.Error{Code: protocol.CodeMetadataReadOnly}
	toLeader := &protocol.Error{Code: protocol.CodeStaleLeaderEpoch, Message: "leader=2 " + leader}
	toAnother := &protocol.Error{Code: protocol.CodeStaleLeaderEpoch, Message: "leader=1 10.0.0.2:7188"}
	var failures bestCallFailure
	for i, step := range []struct {
		addr      string
		err, want error
	}{
		{leader, fenced, fenced},
		{follower, toLeader, fenced},
		{follower, toAnother, toAnother},
		{leader, fenced, fenced},
		{leader, errors.New("connection refused"), fenced},
		{follower, toLeader, toLeader},
	} {
		failures.add(step.addr, step.err)
		if !errors.Is(failures.bestErr, step.want) {
			t.Errorf("step %d: got %v, want %v", i, failures.bestErr, step.want)
		}
	}
}

func TestUnreachable_GivesACommonCauseOnce(t *testing.T) {
	denied := errors.New("wrong token")
	for second, want := range map[error]string{
		denied:               "could not connect to any node (a, b): wrong token",
		errors.New("closed"): "could not connect to any node: connect to a: wrong token; connect to b: closed",
	} {
		err := &UnreachableError{Problems: []error{&connectError{"a", denied}, &connectError{"b", second}}}
		if err.Error() != want || !errors.Is(err, second) {
			t.Errorf("got %q, want %q", err, want)
		}
	}
}
