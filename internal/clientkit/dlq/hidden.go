package dlq

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/client"
)

// hiddenSearchDelay is the silence after which a run looks for hidden dead letters.
const hiddenSearchDelay = 250 * time.Millisecond

// HiddenText explains why count dead letters are missing from a result.
func HiddenText(count uint64) string {
	return fmt.Sprintf(`dead letters that are hidden from this user: %d; `+
		`each needs a "consume" grant for its source topic in the broker's auth_file`, count)
}

// hiddenLetters are the open dead letters whose source topics the user may not consume. The broker keeps them for other
// users and delivers the later ones, so a run must not wait for them. Finding them takes a read of all open dead
// letters, so a run does that only once a dead letter is overdue.
type hiddenLetters struct {
	searched  bool
	sequences map[uint64]bool // at most maxSkipped
}

// search finds the hidden dead letters from s.Progress.AckFloor up to last. They are the gaps that a reader sees.
func (h *hiddenLetters) search(ctx context.Context, s *Store, last uint64, timeout time.Duration) error {
	h.searched, h.sequences = true, map[uint64]bool{}
	next := max(s.First, s.Progress.AckFloor+1)
	addBefore := func(end uint64) {
		for ; next < min(end, last+1) && len(h.sequences) < maxSkipped; next++ {
			if !s.redriven(next) {
				h.sequences[next] = true
			}
		}
	}
	err := Read(ctx, s.Client, s.Topic, next, timeout, func(m client.StoredMessage) error {
		addBefore(m.Sequence)
		next = m.Sequence + 1
		return nil
	})
	if err == nil {
		addBefore(last + 1)
	}
	return err
}

// leaveHidden counts the hidden dead letters as left for another run. Only its first call does anything.
func (r *run) leaveHidden(ctx context.Context) error {
	hidden := &r.order.hidden
	if hidden.searched {
		return nil
	}
	asking, cancel := context.WithTimeout(ctx, r.Timeout)
	defer cancel()
	store, err := fetchStore(asking, r.origins.Client, r.Topic)
	if err == nil {
		err = hidden.search(ctx, store, r.last, r.Timeout)
	}
	if err != nil || len(hidden.sequences) == 0 {
		return err
	}
	r.Warnings.warn("%s", HiddenText(uint64(len(hidden.sequences))))
	r.mu.Lock()
	defer r.mu.Unlock()
	for sequence := range hidden.sequences {
		if r.seen[sequence] == 0 {
			r.seen[sequence] = stageLeft
		}
	}
	return nil
}

// takeAll takes the dead letters of one membership until the run has seen all that are open.
func (r *run) takeAll(ctx context.Context, k *client.Consumer) error {
	take := func(m *client.Message) error { return r.take(ctx, m) }
	if !r.order.hidden.searched {
		if err := Consume(ctx, k, min(hiddenSearchDelay, r.Timeout), take); !errors.Is(err, ErrSilence) {
			return err
		}
		if err := r.leaveHidden(ctx); err != nil || r.isComplete() {
			return err
		}
	}
	return Consume(ctx, k, r.Timeout, take)
}

// checkOrder returns errOutOfOrder if an earlier dead letter than sequence is still to come.
func (r *run) checkOrder(ctx context.Context, sequence uint64) error {
	if r.order.admit(sequence) {
		return nil
	}
	if err := r.leaveHidden(ctx); err != nil || r.order.admit(sequence) {
		return err
	}
	return errOutOfOrder
}

// isComplete reports whether the run has seen every open dead letter, or has reached its limit.
func (r *run) isComplete() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return uint64(len(r.seen)) >= r.open || r.atLimit()
}
