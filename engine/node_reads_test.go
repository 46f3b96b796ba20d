package engine

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/replica"
)

func TestCommitLag_IsTheAgeOfTheFollowersData(t *testing.T) {
	const beat = 100 * time.Millisecond
	// The leader commits one round per heartbeat, and the follower trails by some of them.
	for _, trailing := range []replica.Index{0, 1, 5, 30} {
		var lag commitLag
		delay := time.Duration(trailing) * beat
		for i := replica.Index(100); i < 300; i++ {
			now := time.Duration(i) * beat
			lag.commit = i - trailing
			lag.onHeartbeat(now, i)
			if age := now - lag.completeAt; i > 200 && (age < delay || age > 2*delay+beat) {
				t.Fatalf("a delay of %v is measured as %v", delay, age)
			}
		}
	}
}
