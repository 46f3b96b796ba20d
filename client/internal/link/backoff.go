package link

import (
	"math/rand/v2"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// These constants set the pauses between attempts while nodes respond but none is the leader. An election takes a
// second or two, so the first quickElectionRetryCount pauses are at most twice electionPause, plus jitter. Later pauses
// double up to maxElectionPause. Shorter times in Config take precedence.
const (
	electionPause           = 100 * time.Millisecond
	maxElectionPause        = time.Second
	quickElectionRetryCount = 12
)

// backoff is the pause before attempt n (from 0): BackoffMin * 2^n plus up to 25% of jitter, at most BackoffMax.
func (c *Config) backoff(n int) time.Duration { return backoff(c.BackoffMin, c.BackoffMax, n) }

// ElectionBackoff is the pause before attempt n while a cluster elects a leader. It stays short for the usual length of
// an election, because a pause that had doubled a few times would last well beyond the election's end.
func (c *Config) ElectionBackoff(n int) time.Duration {
	first, longest := min(c.BackoffMin, electionPause), min(c.BackoffMax, maxElectionPause)
	if n >= quickElectionRetryCount {
		return backoff(first, longest, n-quickElectionRetryCount+2)
	}
	d := min(2*first, longest)
	if n == 0 {
		d = first
	}
	return d + rand.N(d/4+1)
}

// maxRefusalPause bounds the pause after a broker has refused a request. It is short because that broker is reachable,
// and may accept the request at any moment.
const maxRefusalPause = 2 * time.Second

// RefusalBackoff is the pause before retry n of a request that was refused with code.
func (c *Config) RefusalBackoff(code protocol.ErrorCode, n int) time.Duration {
	if IsNoQuorum(code) {
		return c.ElectionBackoff(n) // a new leader may be about to serve
	}
	return c.RetryBackoff(n)
}

// RetryBackoff is the pause before retry n of a request that a reachable broker could not serve.
func (c *Config) RetryBackoff(n int) time.Duration {
	return backoff(c.BackoffMin, min(c.BackoffMax, maxRefusalPause), n)
}

func backoff(first, longest time.Duration, n int) time.Duration {
	d := longest
	if n < 32 && first<<n < longest && first<<n > 0 {
		d = first << n
	}
	return min(d+rand.N(d/4+1), longest)
}
