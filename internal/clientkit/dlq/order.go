package dlq

import (
	"context"
	"errors"
	"time"

	"github.com/mortarmq/mortarmq/client"
)

const (
	// retriesDue is the retry delay of redriveSettings with its jitter, and a margin.
	retriesDue = 1300 * time.Millisecond
	// A run gives up the order after maxRejoins memberships in a row that each got fewer than minProgress dead letters
	// in order. Otherwise a connection that keeps breaking could prevent it from ever ending.
	maxRejoins  = 5
	minProgress = 32
)

var (
	errOutOfOrder = errors.New("a dead letter arrived before an earlier one")
	errKeyFailed  = errors.New("an earlier dead letter of its key could not be republished")
)

// sourceKey is a key of a source topic.
type sourceKey struct{ topic, key string }

func (l *Letter) sourceKey() sourceKey { return sourceKey{string(l.Envelope.Topic), string(l.Key)} }

// sequencer makes a run take the dead letters oldest first. Those that an earlier run skipped, or that were in flight
// on a lost connection, wait for a retry while later ones are delivered. A new member gets everything that is due in
// order, so a run that sees a gap leaves the group, waits for the retries and joins again.
type sequencer struct {
	store    *Store // nil once the run has given up the order
	next     uint64 // no earlier dead letter is expected
	admitted int    // in this membership
	rejoins  int    // since one that made progress
	hidden   hiddenLetters
}

// refresh reads which dead letters are open. Retention or another run may have taken some since the last call.
func (s *sequencer) refresh(ctx context.Context, c *client.Client, topic string) error {
	s.store = nil
	if s.gaveUp() {
		return nil
	}
	store, err := fetchStore(ctx, c, topic)
	if err != nil {
		return err
	}
	s.store = store
	s.next = max(s.next, s.store.First, s.store.Progress.AckFloor+1)
	return nil
}

func (s *sequencer) gaveUp() bool { return s.rejoins > maxRejoins }

// admit reports whether every open dead letter before sequence has been admitted or is hidden.
func (s *sequencer) admit(sequence uint64) bool {
	if s.store == nil {
		return true
	}
	for ; s.next < sequence; s.next++ {
		if !s.store.redriven(s.next) && !s.hidden.sequences[s.next] {
			return false
		}
	}
	s.next = max(s.next, sequence+1)
	s.admitted++
	if s.admitted == minProgress {
		s.rejoins = 0
	}
	return true
}

// awaitRetries waits until the retries are due. The run must have left the group.
func (s *sequencer) awaitRetries(ctx context.Context) error {
	s.admitted, s.rejoins = 0, s.rejoins+1
	select {
	case <-time.After(retriesDue):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
