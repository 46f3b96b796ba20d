package link

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// A pause that has doubled until the leader is elected would be the longest part of a failover.
func TestElectionBackoff_StaysShortWhileAnElectionLasts(t *testing.T) {
	c := DefaultConfig()
	total, n := time.Duration(0), 0
	for ; total < 2*time.Second; n++ {
		d := c.ElectionBackoff(n)
		if d < electionPause || d > 250*time.Millisecond {
			t.Fatalf("pause %d, after %v, is %v", n, total, d)
		}
		total += d
	}
	for ; n < 40; n++ {
		if d := c.ElectionBackoff(n); d < electionPause || d > maxElectionPause {
			t.Fatalf("pause %d is %v", n, d)
		}
	}
	if d := c.ElectionBackoff(1000); d != maxElectionPause {
		t.Errorf("in the end the pauses are %v", d)
	}
	c.BackoffMin, c.BackoffMax = time.Millisecond, 2*time.Millisecond
	for n := range 40 {
		if d := c.ElectionBackoff(n); d < time.Millisecond || d > 3*time.Millisecond {
			t.Errorf("with shorter times, pause %d is %v", n, d)
		}
	}
}

// A full broker accepts messages again within seconds, so the pause before a retry must not be longer.
func TestRefusalBackoff_StaysShortWhileTheBrokerIsFull(t *testing.T) {
	c := DefaultConfig()
	for n := range 40 {
		if d := c.RefusalBackoff(protocol.CodeStorageHighWatermark, n); d > maxRefusalPause {
			t.Errorf("pause %d is %v", n, d)
		}
	}
}
