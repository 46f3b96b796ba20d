package client

import "testing"

func TestRetryBatchSize_ShrinksTowardsTheLastAttempt(t *testing.T) {
	for _, c := range []struct{ attempt, maxAttempts, failedIn, want int }{
		{2, 5, 0, 1024}, {3, 5, 0, 512}, {5, 5, 0, 1}, {6, 5, 0, 1}, {100, 65535, 0, 1},
		{2, 5, 1024, 512}, {3, 5, 512, 256}, {4, 5, 256, 16}, {5, 5, 16, 1},
		{2, 65535, 3, 2}, {3, 65535, 2, 1}, {4, 65535, 1, 1},
		{2, 0, 0, 1}, {2, 0, 1024, 1}, // the limit is unknown
	} {
		if got := retryBatchSize(c.attempt, c.maxAttempts, c.failedIn); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}
