package link

import (
	"io"
	"testing"
)

// Two searches share what is known of the leader. One is about to try the leader that it was told of when the other is
// told of an earlier one again. The first must not be left without an address.
func TestSearch_RestartsWhenOthersLeaveNothingToTry(t *testing.T) {
	ln := New(t.Context(), DefaultConfig(), []string{"a:1"})
	defer ln.Stop()
	n, s := &ln.Nodes, ln.newSearch()
	s.recordFailure("a:1", true, io.EOF)
	s.recordFailure("b:1", true, io.EOF)
	n.SetPresumedLeader("c:1")
	if addr := s.nextOrRestart(); addr != "c:1" {
		t.Fatalf("%q is tried, the leader is c:1", addr)
	}
	n.SetPresumedLeader("b:1") // by the other search
	if addr := s.nextOrRestart(); addr != "b:1" {
		t.Errorf("%q is tried, the leader is b:1", addr)
	}
}
