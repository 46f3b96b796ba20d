package messages

import (
	"context"
	"fmt"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mortarmq/mortarmq/client"
)

// listSource is a broker whose clock is an hour ahead.
type listSource struct {
	messages []client.StoredMessage
	follow   bool
}

func (s *listSource) Buffered() bool        { return len(s.messages) > 0 }
func (s *listSource) BrokerTime() time.Time { return time.Now().Add(time.Hour) }

func (s *listSource) Next(ctx context.Context) (m client.StoredMessage, err error) {
	switch {
	case s.Buffered():
		m, s.messages = s.messages[0], s.messages[1:]
		return m, nil
	case s.follow:
		<-ctx.Done()
		return m, ctx.Err()
	}
	return m, io.EOF
}

func TestDueReader_ReturnsEachMessageWhenItIsDue(t *testing.T) {
	for _, c := range []struct {
		limit  int
		follow bool
		want   string
	}{
		{maxWithheld, false, "note 2@0s 3@5s 4@5s 1@9s EOF"},
		{maxWithheld, true, "note 2@0s 3@5s 4@5s 1@9s context deadline exceeded"},
		{1, false, "note note 1@9s 2@9s 3@9s 4@9s EOF"},
	} {
		synctest.Test(t, func(t *testing.T) {
			source, start, got := &listSource{follow: c.follow}, time.Now(), ""
			for i, seconds := range []time.Duration{9, 0, 5, 5} {
				source.messages = append(source.messages, client.StoredMessage{Sequence: uint64(i + 1), StoredAt: source.BrokerTime(), Delay: seconds * time.Second})
			}
			d := dueReader{source: source, limit: c.limit, beforeWait: func() error { return nil }, note: func(string, ...any) { got += "note " }}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			m, err := d.next(ctx)
			for ; err == nil; m, err = d.next(ctx) {
				got += fmt.Sprintf("%d@%v ", m.Sequence, time.Since(start))
			}
			if got += err.Error(); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

func TestDueReader_DoesNotWaitForATimestampFromTheFuture(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source, start := new(listSource), time.Now()
		source.messages = []client.StoredMessage{{Sequence: 1, StoredAt: source.BrokerTime().Add(24 * time.Hour), Delay: time.Minute}}
		d := dueReader{source: source, limit: maxWithheld, beforeWait: func() error { return nil }, note: func(string, ...any) {}}
		if _, err := d.next(t.Context()); err != nil || time.Since(start) < time.Minute || time.Since(start) >= 2*time.Minute {
			t.Errorf("a message with a delay of a minute came after %v, error %v", time.Since(start), err)
		}
	})
}
