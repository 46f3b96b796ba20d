package admin

import (
	"context"
	"errors"
	"maps"
	"net/url"
	"time"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/internal/netdial"
)

// An election takes about a second. If no listed node is the leader, the request is retried after electionPause. The
// first attempt is limited to electionRound and each retry to twice as long, so that a hung node cannot use up the
// timeout. A known leader that stays silent for leaderWait is dead or out of reach, and the request fails.
const (
	electionPause = 250 * time.Millisecond
	electionRound = 2 * time.Second
	leaderWait    = 4 * time.Second
)

// Stats returns the leader's report on a topic and its groups. Either name may be empty to select all. It waits up to
// --timeout for an election, and fails unless every replica group of a spread topic responds.
func (c Client) Stats(ctx context.Context, topic string, group string) (*Report, error) {
	return c.askAll(ctx, statsQuery(topic, group))
}

// AllUnsettled is Stats that also lists each partition's unfinished messages.
func (c Client) AllUnsettled(ctx context.Context, topic, group string) (*Report, error) {
	return c.askAll(ctx, unsettledQuery(topic, group))
}

func (c Client) askAll(ctx context.Context, query url.Values) (*Report, error) {
	s, err := c.askLeader(ctx, query)
	if err == nil {
		s, err = c.widen(ctx, s, query)
	}
	if err != nil {
		return nil, err
	}
	return s, Incomplete(s.Unreachable)
}

// LocalStats is Stats for the admin port's own replica group.
func (c Client) LocalStats(ctx context.Context, topic, group string) (*Report, error) {
	return c.askLeader(ctx, statsQuery(topic, group))
}

// Unsettled is LocalStats that also lists each partition's unfinished messages.
func (c Client) Unsettled(ctx context.Context, topic string, group string) (*Report, error) {
	return c.askLeader(ctx, unsettledQuery(topic, group))
}

func unsettledQuery(topic, group string) url.Values {
	query := statsQuery(topic, group)
	query.Set("unsettled", "listed")
	return query
}

// QuickStats is Stats for a command that can do without the result. It neither waits for an election nor requires every
// replica group.
func (c Client) QuickStats(ctx context.Context, topic, group string) (*Report, error) {
	ctx, cancel := c.optionalContext(ctx)
	defer cancel()
	s, err := c.leaderStats(ctx, statsQuery(topic, group))
	if err != nil {
		return nil, err
	}
	return c.widen(ctx, s, statsQuery(topic, group))
}

// NewestStats is Describe without notes for the user.
func (c Client) NewestStats(ctx context.Context, topic, group string) (*Report, error) {
	s, query := new(Report), statsQuery(topic, group)
	if _, err := c.FetchNewest(ctx, "/stats", query, s); err != nil {
		return nil, err
	}
	return c.widen(ctx, s, query)
}

// Describe is Stats for display. If no listed node is the leader, it uses a follower's report, which has the committed
// state but no member connections, and notes that.
func (c Client) Describe(ctx context.Context, topic string, group string) (*Report, error) {
	query := statsQuery(topic, group)
	soon, cancel := c.firstTryContext(ctx)
	defer cancel()
	s, err := c.leaderStats(soon, query)
	if err == nil {
		return c.widenToShow(ctx, s, query)
	}
	if exit.Code(err) != exit.Unreachable {
		return s, err
	}
	s = new(Report)
	if c.Fetch(ctx, "/stats", query, s) != nil {
		return nil, err // the first error is more informative
	}
	c.inv.Note("a follower responded, so time lags and member connections are not shown; %s", c.whyNoLeader(err))
	return c.widenToShow(ctx, s, query)
}

// statsQuery is the query for a topic and a group; either may be empty.
func statsQuery(topic, group string) url.Values {
	query := url.Values{}
	if topic != "" {
		query.Set("topic", topic)
	}
	if group != "" {
		query.Set("group", group)
	}
	return query
}

func (c Client) askLeader(ctx context.Context, query url.Values) (*Report, error) {
	hosts, err := c.inv.AdminHosts()
	if err != nil {
		return nil, err
	}
	if len(hosts) == 1 {
		s, err := c.leaderStats(ctx, query)
		return s, c.explainNoLeader(err)
	}
	all, cancel := c.inv.RequestContext(ctx)
	defer cancel()
	began := time.Now()
	var why error // the most informative error: a follower's refusal rather than a timeout
	for round := electionRound; ; round *= 2 {
		one, cancel := netdial.WithTimeout(all, round)
		s, err := c.leaderStats(one, query)
		late := one.Err() != nil
		cancel()
		if exit.Code(err) != exit.Unreachable || (!late && !errors.Is(err, errNotLeader)) {
			return s, err
		}
		if why == nil || errors.Is(err, errNotLeader) {
			why = err
		}
		u := (*noResponseError)(nil)
		if errors.As(err, &u) && u.leader != "" && time.Since(began) > leaderWait {
			return nil, c.explainNoLeader(err)
		}
		select {
		case <-all.Done():
			return nil, c.explainNoLeader(why)
		case <-time.After(electionPause):
		}
	}
}

// explainNoLeader prefixes an errNotLeader with an explanation.
func (c Client) explainNoLeader(err error) error {
	if !errors.Is(err, errNotLeader) {
		return err
	}
	return exit.Unreachablef("%s (%w)", c.whyNoLeader(err), err)
}

// leaderStats is askLeader without retries.
func (c Client) leaderStats(ctx context.Context, query url.Values) (*Report, error) {
	query = maps.Clone(query)
	query.Set("leader", "required")
	var s Report
	if err := c.Fetch(ctx, "/stats", query, &s); err != nil {
		return nil, err
	}
	return &s, nil
}
