package kafkaimport

import (
	"context"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/internal/ctxtime"
)

// standstill is the state of partitions whose applications have stopped.
type standstill struct {
	cluster *cluster
	retry   retrier
	parts   []partition
	extents map[partition]extent
	groups  groups
}

// awaitStandstill watches partitions for a while. It fails if they get messages, have an open transaction, or have a
// group with members.
func awaitStandstill(ctx context.Context, c *cluster, retry retrier, parts []partition, watch time.Duration) (
	*standstill, error,
) {
	s := &standstill{cluster: c, retry: retry, parts: parts}
	if err := s.check(ctx); err != nil {
		return nil, err
	}
	if err := ctxtime.Sleep(ctx, watch); err != nil {
		return nil, err
	}
	return s, s.check(ctx)
}

// check fails if the applications are at work, or have produced since the last check. It waits for messages that are
// stored but not yet replicated: finish would miss them, and a repeated revert would append them again.
func (s *standstill) check(ctx context.Context) error {
	return s.retry.do(ctx, func() error {
		stored, err := s.cluster.offsets(ctx, s.parts, latestOffset, readUnreplicated)
		if err != nil {
			return err
		}
		now, err := s.cluster.extents(ctx, s.parts)
		if err != nil {
			return err
		}
		for _, p := range s.parts {
			if before, ok := s.extents[p]; ok && before.end != now[p].end {
				return exit.Refusedf("%v is still getting messages in %s; stop its producers", p, s.cluster.name)
			}
			if now[p].stable < now[p].end {
				return exit.Refusedf("%v has an open transaction or new messages at offset %d in %s; stop its "+
					"producers, and wait until their transactions have ended", p, now[p].stable, s.cluster.name)
			}
		}
		for _, p := range s.parts {
			if now[p].end < stored[p] {
				return fmt.Errorf("%s has not yet replicated offsets %d to %d of %v",
					s.cluster.name, now[p].end, stored[p]-1, p)
			}
		}
		s.extents = now
		l, err := s.cluster.layout(ctx)
		if err != nil {
			return err
		}
		if err := l.checkCoordinators(); err != nil {
			return s.cluster.failed("list groups", err)
		}
		s.groups, err = s.cluster.groups(ctx, true, among(now))
		if err != nil {
			return err
		}
		for _, name := range s.groups.names() {
			if s.groups[name].hasMembers {
				return exit.Refusedf("group %q still has members in %s; stop its consumers, and try again "+
					"(a killed one stays a member for its session timeout, usually 45 s)", name, s.cluster.name)
			}
		}
		return nil
	})
}
