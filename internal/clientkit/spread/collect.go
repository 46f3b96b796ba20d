// Package spread collects the statistics of spread topics from their replica groups and adds them up. The command line,
// the HTTP API and client/admin share it.
package spread

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/netdial"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/protocol"
)

// LocalGroup is the name of the client's own replica group if it holds no share, and so has no name in any route.
const LocalGroup = "(local)"

// Part is one replica group's response. Either Report or Err is set.
type Part struct {
	ReplicaGroup string
	Home         bool // it is the group that the client was dialed to
	Report       *stat.Report
	Err          error
	// Unrelated: the query is about a dead-letter topic, and the group holds no share of a topic that its consumer group reads.
	Unrelated bool
	// Client sees only this group, with local partition numbers. It belongs to the client that Collect was given, and is nil for LocalGroup.
	Client *client.Client
}

// Collection is the responses to one query.
type Collection struct {
	Routes []stat.Route
	// Parts are in the order of client.DeadLetterShares.
	Parts []Part
}

// Ask returns the report of the replica group that c is connected to.
func Ask(ctx context.Context, c *client.Client, q protocol.Stats) (*stat.Report, error) {
	text, err := c.ShareStats(ctx, q)
	if err != nil {
		return nil, err
	}
	report := new(stat.Report)
	if err := json.Unmarshal(text, report); err != nil {
		return nil, fmt.Errorf("decoding statistics: %w", err)
	}
	return report, nil
}

// Collect asks every other replica group that q concerns, concurrently and for at most timeout. home is the report of c's own group for the same
// query with Routes.
func Collect(ctx context.Context, c *client.Client, home *stat.Report, q protocol.Stats, timeout time.Duration) *Collection {
	ctx, cancel := netdial.WithTimeout(ctx, timeout)
	defer cancel()
	q.Routes = isLetterTopic(q.Topic) // for LetterSources
	groups := slices.DeleteFunc(slices.Clone(home.ReplicaGroups), func(g protocol.Share) bool { return !concerns(q, home.Routes, g.Group) })
	all := &Collection{Routes: home.Routes, Parts: make([]Part, len(groups))}
	var wg sync.WaitGroup
	for i, g := range groups {
		p := &all.Parts[i]
		p.ReplicaGroup, p.Home = g.Group, g.ClusterID == c.ClusterID()
		p.Client, p.Err = c.ShareClient(g)
		if p.Err != nil {
			continue
		}
		if p.Home {
			p.Report = home
			continue
		}
		wg.Go(func() {
			p.Report, p.Err = Ask(ctx, p.Client, q)
			if p.Err == nil {
				p.Err = checkGrants(ctx, p, q, home.Routes)
				if p.Err != nil {
					p.Report = nil
				}
			}
			if errors.Is(p.Err, context.DeadlineExceeded) {
				_, cause, _ := strings.Cut(p.Err.Error(), context.DeadlineExceeded.Error())
				p.Err = fmt.Errorf("no leader responded at %s within %v%s", strings.Join(g.Addrs, ","), timeout.Round(time.Millisecond), cause)
			}
		})
	}
	wg.Wait()
	all.markUnrelated(home)
	if concerns(q, nil, LocalGroup) && !slices.ContainsFunc(all.Parts, func(p Part) bool { return p.Home }) {
		all.Parts = append(all.Parts, Part{ReplicaGroup: LocalGroup, Home: true, Report: home})
	}
	return all
}

func (c *Collection) markUnrelated(home *stat.Report) {
	var others []*stat.LetterSources
	for _, p := range c.Parts {
		if p.Report != nil {
			others = append(others, p.Report.LetterSources)
		}
	}
	unrelated := stat.UnrelatedGroups(home.LetterSources, others)
	for i := range c.Parts {
		c.Parts[i].Unrelated = !c.Parts[i].Home && unrelated[c.Parts[i].ReplicaGroup]
	}
}

// checkGrants fails if a report lacks a topic because that group's grants hide it from the user. Statistics leave such topics out without saying so.
func checkGrants(ctx context.Context, p *Part, q protocol.Stats, routes []stat.Route) error {
	missing := map[string]bool{}
	if isLetterTopic(q.Topic) {
		missing[q.Topic] = true
	}
	for _, r := range routes {
		if slices.ContainsFunc(r.Shares, func(s stat.Share) bool { return s.ReplicaGroup == p.ReplicaGroup }) {
			missing[r.Topic] = true
		}
	}
	for i := range p.Report.Topics {
		delete(missing, p.Report.Topics[i].Name)
	}
	for topic := range missing {
		if _, err := p.Client.Lookup(ctx, topic); errors.Is(err, client.ErrAccessDenied) || errors.Is(err, context.DeadlineExceeded) {
			return err
		}
	}
	return nil
}

// concerns reports whether a replica group may hold something that q asks for.
func concerns(q protocol.Stats, routes []stat.Route, group string) bool {
	if q.Topic == "" || isLetterTopic(q.Topic) {
		return true
	}
	return len(routes) > 0 && slices.ContainsFunc(routes[0].Shares, func(s stat.Share) bool { return s.ReplicaGroup == group })
}

func isLetterTopic(name string) bool { return strings.HasPrefix(name, protocol.DLQPrefix) }

// Unreachable names the groups that did not respond and are needed.
func (c *Collection) Unreachable() []stat.Unreachable { return c.failed(false) }

// Skipped names the groups that did not respond and are unrelated.
func (c *Collection) Skipped() []stat.Unreachable { return c.failed(true) }

func (c *Collection) failed(unrelated bool) (list []stat.Unreachable) {
	for _, p := range c.Parts {
		if p.Err != nil && p.Unrelated == unrelated {
			list = append(list, stat.Unreachable{ReplicaGroup: p.ReplicaGroup, Error: p.Err.Error()})
		}
	}
	return list
}

// Covers reports whether the Collection replaces what the home group alone says about a topic.
func (c *Collection) Covers(topic string) bool {
	_, found := slices.BinarySearchFunc(c.Routes, topic, func(r stat.Route, name string) int { return strings.Compare(r.Topic, name) })
	return found || isLetterTopic(topic)
}

// Incomplete returns an error that names the groups, or nil if there are none.
func Incomplete(missing []stat.Unreachable) error {
	if len(missing) == 0 {
		return nil
	}
	parts := make([]string, len(missing))
	for i, u := range missing {
		parts[i] = fmt.Sprintf("replica group %q is unreachable: %s", u.ReplicaGroup, u.Error)
	}
	return errors.New(strings.Join(parts, "; "))
}
