package connlimit

import (
	"slices"
	"testing"
	"time"
)

func TestEvictable_WaitingConnectionsAreTheLastResort(t *testing.T) {
	var closed []string
	conn := func(port string) fakeConn { return fakeConn{"127.0.0.1:" + port, &closed} }
	// fill adds three waiting connections, and then one with the given time of opening.
	fill := func(opened time.Time) *Evictable {
		e := new(Evictable)
		for _, port := range []string{"1", "2", "3"} {
			e.Add(conn(port), conn(port).remote)
			e.SetWaiting(conn(port), true)
		}
		e.add(conn("4"), sourceOf(conn("4").remote), opened)
		return e
	}
	expect := func(what string, ports ...string) {
		t.Helper()
		if !slices.EqualFunc(closed, ports, func(remote, port string) bool { return remote == conn(port).remote }) {
			t.Errorf("%s: closed %q, want the ports %q", what, closed, ports)
		}
		closed = nil
	}
	stalled, young := time.Now().Add(-stalledAfter), time.Now().Add(time.Hour) // no delay of the test ages it

	e := fill(stalled)
	e.Trim(1)
	expect("waiting connections do not count for Trim")
	e.Evict()
	expect("a stalled connection goes first", "4")
	e.Trim(0)
	expect("Trim closes no waiting connection")
	e.Evict()
	expect("a port that is full of them still admits a new one", "1")

	fill(young).Evict()
	expect("a login in progress is spared", "1")

	e = fill(stalled)
	e.SetWaiting(conn("1"), false)
	e.Trim(1)
	expect("after its wait a connection counts as new", "4")
	e.SetWaiting(conn("4"), false)
	if e.Len() != 3 {
		t.Errorf("%d connections are left, want 3", e.Len())
	}
}
