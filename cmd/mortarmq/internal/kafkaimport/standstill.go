package kafkaimport

import (
	"context"
	"errors"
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
	// active names the topics and groups that the last check found in use.
	active []error
}

// awaitStandstill watches partitions for a while. They are in use if they get messages, have an open transaction, or
// have a group with members.
func awaitStandstill(ctx context.Context, c *cluster, retry retrier, parts []partition, watch time.Duration) (
	*standstill, error,
) {
	s := &standstill{cluster: c, retry: retry, parts: parts}
	if err := s.check(ctx); err != nil || len(s.active) > 0 {
		return s, err
	}
	if err := ctxtime.Sleep(ctx, watch); err != nil {
		return nil, err
	}
	return s, s.check(ctx)
}

// check finds the applications that are at work, or have produced since the last check. It waits for messages that are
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
		s.active = s.activeProducers(now)
		for _, p := range s.parts {
			if now[p].end < stored[p] && len(s.active) == 0 {
				return fmt.Errorf("%s has not yet replicated offsets %d to %d of %v",
					s.cluster.name, now[p].end, stored[p]-1, p)
			}
		}
		l, err := s.cluster.layout(ctx)
		if err != nil {
			return err
		}
		if err := l.checkCoordinators(); err != nil {
			return s.cluster.failed("list groups", err)
		}
		s.groups, err = s.cluster.groups(ctx, groupQuery{keep: among(now), shares: true, stable: len(s.active) == 0})
		if err != nil {
			return err
		}
		for _, name := range s.groups.names() {
			if g := s.groups[name]; g.hasMembers && g.err == nil {
				s.active = append(s.active, exit.Refusedf("group %q still has members in %s; stop its consumers, and "+
					"try again (a killed one stays a member for its session timeout, usually 45 s)",
					name, s.cluster.name))
			}
		}
		s.extents = now
		return nil
	})
}

// activeProducers returns an error for each topic that is being written to.
func (s *standstill) activeProducers(now map[partition]extent) (active []error) {
	named := map[string]bool{}
	for _, p := range s.parts {
		switch before, seen := s.extents[p]; {
		case named[p.topic]:
		case seen && before.end != now[p].end:
			active = append(active, exit.Refusedf("%v is still getting messages in %s; stop its producers",
				p, s.cluster.name))
		case now[p].stable < now[p].end:
			active = append(active, exit.Refusedf("%v has an open transaction at offset %d in %s; stop its "+
				"producers, and wait until their transactions have ended", p, now[p].stable, s.cluster.name))
		default:
			continue
		}
		named[p.topic] = true
	}
	return active
}

// confirm checks again, and fails if anything is in use.
func (s *standstill) confirm(ctx context.Context) error {
	if err := s.check(ctx); err != nil {
		return err
	}
	return errors.Join(s.active...)
}
