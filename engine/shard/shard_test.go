package shard

import (
	"log/slog"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/runloop"
	"github.com/mortarmq/mortarmq/wal"
)

// bareShard returns a shard without files or loops, whose clock shows *now.
func bareShard(now *time.Duration) *Shard {
	cfg := &Config{Env: runloop.Env{Log: slog.New(slog.DiscardHandler), Now: func() time.Duration { return *now }}}
	s := New(0, cfg)
	s.journal = &wal.Journal{}
	return s
}

// A journal that is full only because the store lags briefly must not cause ACKs to be refused, even on a nearly full
// disk.
func TestShard_AFullJournalIsGivenTimeToBeEmptied(t *testing.T) {
	t.Parallel()
	now := time.Hour
	s := bareShard(&now)
	for i, want := range []bool{true, true, false, false} {
		if got := s.proposalBacklog.keepWaitingForTrim(); got != want {
			t.Errorf("after %d halves of the time: %v", i, got)
		}
		now += fullJournalWaitTimeout / 2
	}
}
