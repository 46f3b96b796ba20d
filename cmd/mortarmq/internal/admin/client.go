// Package admin reads a broker's state from its admin port, and completes it for spread topics through the client ports
// of the other replica groups.
package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"net/url"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/netdial"
)

// Client sends requests to the admin addresses of an invocation. It has no state of its own.
type Client struct{ inv *invocation.Invocation }

// New returns the client for inv. The addresses are resolved by each request, so the flags need not be parsed yet.
func New(inv *invocation.Invocation) Client { return Client{inv} }

// hedgeAfter is how long a node may take before the next one is queried too. The first may be powered off.
const hedgeAfter = 500 * time.Millisecond

// hedgeFor returns hedgeAfter, or less if that is needed to query all nodes in half of ctx's remaining time.
func hedgeFor(ctx context.Context, nodes int) time.Duration {
	if left, ok := netdial.TimeLeft(ctx); ok {
		return min(hedgeAfter, max(left, time.Millisecond)/time.Duration(2*nodes))
	}
	return hedgeAfter
}

// lostMajority is the warning for a response from a leader without a quorum.
const lostMajority = "has lost its quorum, so its data may be stale; list all nodes in --admin"

// Fetch decodes the resource at an escaped path into v, from the first node that responds. Unknown fields, which newer
// brokers send, are ignored. A leader without a quorum is used only if no other node responds.
func (c Client) Fetch(ctx context.Context, path string, query url.Values, v any) error {
	ctx, cancel := c.inv.RequestContext(ctx)
	defer cancel()
	hosts, web, err := c.hostsAndTransport()
	if err != nil {
		return err
	}
	type result struct {
		host string
		response
		err error
	}
	results := make(chan result, len(hosts))
	asked, pending := 0, 0
	delay := hedgeFor(ctx, len(hosts))
	hedge := time.NewTicker(delay)
	defer hedge.Stop()
	next := func() {
		if asked == len(hosts) {
			return
		}
		host := hosts[asked]
		asked, pending = asked+1, pending+1
		hedge.Reset(delay)
		target := web.scheme + "://" + host + path
		if len(query) > 0 {
			target += "?" + query.Encode()
		}
		go func() {
			r, err := web.get(ctx, target)
			results <- result{host, r, err}
		}()
	}
	var problems []error
	all := new(noResponseError)
	var fallback *result
	take := func(r *result) error {
		switch {
		case r.noMajority && r.err != nil:
			return exit.Refusedf("%w; %s %s", r.err, r.host, lostMajority)
		case r.err != nil:
			return r.err
		case r.noMajority:
			c.inv.NoteOnce(lostMajority, "%s %s", r.host, lostMajority)
		}
		if s, ok := v.(scoped); ok {
			s.setCluster(r.cluster)
		}
		if err := json.Unmarshal(r.body, destinationOf(v)); err != nil {
			return exit.Refusedf("%s is not a compatible MortarMQ admin port: %w", r.host, err)
		}
		return nil
	}
	for next(); pending > 0; {
		select {
		case <-hedge.C:
			if fallback != nil && asked == len(hosts) {
				return take(fallback)
			}
			next()
		case r := <-results:
			pending--
			if r.err == nil && !r.noMajority {
				return take(&r)
			}
			if r.err == nil || (r.noMajority && errors.Is(r.err, ErrNotFound)) { // another node may have it
				fallback = &r
				next()
				continue
			}
			if exit.HasCode(r.err) {
				return r.err
			}
			problems = append(problems, r.err)
			if u := (*noResponseError)(nil); errors.As(r.err, &u) {
				all.cause, all.leader = u.cause, cmp.Or(u.leader, all.leader)
			}
			next()
		}
	}
	if fallback != nil {
		return take(fallback)
	}
	all.text = describeProblems(problems)
	return exit.With(exit.Unreachable, all)
}

// noResponseError collects the errors of a request that no node could serve. cause is errNotLeader if a follower
// declined it, and leader is then that follower's leaderHeader.
type noResponseError struct {
	text   string
	cause  error
	leader string
}

func (e *noResponseError) Error() string { return e.text }
func (e *noResponseError) Unwrap() error { return e.cause }

// FetchNewest is Fetch, but prefers the leader if several nodes are listed. If it falls back to a follower, stale gives
// the reason.
func (c Client) FetchNewest(ctx context.Context, path string, query url.Values, v any) (stale string, err error) {
	if hosts, err := c.inv.AdminHosts(); err != nil || len(hosts) == 1 {
		return "", c.Fetch(ctx, path, query, v)
	}
	leaders := maps.Clone(query)
	if leaders == nil {
		leaders = url.Values{}
	}
	leaders.Set("leader", "required")
	soon, cancel := c.firstTryContext(ctx)
	defer cancel()
	err = c.Fetch(soon, path, leaders, v)
	if exit.Code(err) == exit.Unreachable {
		return c.whyNoLeader(err), c.Fetch(ctx, path, query, v)
	}
	return "", err
}

// firstTryContext bounds a request that has a fallback, so that a hung node does not use up the whole timeout.
func (c Client) firstTryContext(ctx context.Context) (context.Context, context.CancelFunc) {
	if hosts, err := c.inv.AdminHosts(); err == nil && len(hosts) > 1 {
		return netdial.WithTimeout(ctx, min(c.inv.Timeout/3, 3*time.Second))
	}
	return c.inv.RequestContext(ctx)
}

// whyNoLeader explains the error of a leader-only request, with a remedy.
func (c Client) whyNoLeader(err error) string {
	u := (*noResponseError)(nil)
	if !errors.As(err, &u) || u.leader == "" {
		return "no leader is known"
	}
	id, addr, known := strings.Cut(u.leader, " ")
	leader := "node " + id
	if known {
		leader += " (" + addr + ")"
	}
	leader += " is the leader"
	if hosts, err := c.inv.AdminHosts(); err == nil && len(hosts) > 1 {
		leader += ", but its admin port is unreachable"
	}
	return leader + ": add its admin address to --admin or " + invocation.EnvAdmin +
		". If that port is private, forward it with ssh -L, or run this command on its host"
}
