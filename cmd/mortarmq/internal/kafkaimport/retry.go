package kafkaimport

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/kafkalogin"
	"github.com/mortarmq/mortarmq/internal/ctxtime"
)

const (
	firstBackoff = 50 * time.Millisecond
	maxBackoff   = 2 * time.Second
	// minRetryTime outlasts a change of leader on either side.
	minRetryTime = time.Minute
	// A failure is reported once it has lasted reportAfter, and again every reportEvery.
	reportAfter = time.Second
	reportEvery = 30 * time.Second
)

// isPermanent reports whether repeating the request cannot help. Errors of this package say so with an exit code.
func isPermanent(err error) bool { return exit.HasCode(err) || kafkalogin.IsRefusal(err) }

// isRefusal is isPermanent, except for work that has given up on an outage.
func isRefusal(err error) bool { return isPermanent(err) && exit.Code(err) != exit.Unreachable }

// withAdvice gives a permanent error its exit code, and names a missing grant.
func withAdvice(err error) error {
	switch {
	case exit.HasCode(err):
		return err
	case errors.Is(err, kerr.TopicAuthorizationFailed):
		return exit.Refusedf("%w; the login on that side needs a grant for this topic", err)
	case errors.Is(err, kerr.GroupAuthorizationFailed):
		return exit.Refusedf("%w; the login on that side needs a grant for this group", err)
	}
	return exit.With(exit.Refused, err)
}

// retrier repeats work that fails for a passing reason.
type retrier struct {
	// limit is how long failures may last, or 0 for no limit.
	limit time.Duration
	note  func(format string, args ...any)
}

func (r retrier) do(ctx context.Context, work func() error) error {
	var since, reported time.Time
	for backoff := firstBackoff; ; backoff = min(2*backoff, maxBackoff) {
		err := work()
		switch {
		case err == nil || exit.HasCode(err):
			return err
		case ctx.Err() != nil:
			return ctx.Err()
		case isPermanent(err):
			return withAdvice(err)
		case since.IsZero():
			since = time.Now()
		case r.limit > 0 && time.Since(since) > r.limit:
			return exit.Unreachablef("%w; gave up after %v, and it is safe to run this command again", err, r.limit)
		case time.Since(since) >= reportAfter && time.Since(reported) >= reportEvery:
			r.note("%v; retrying", err)
			reported = time.Now()
		}
		if err := ctxtime.Sleep(ctx, backoff); err != nil {
			return err
		}
	}
}
