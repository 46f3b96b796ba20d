package admin

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
)

// Get returns the body of a route, from the only admin address or else from the leader's. takes is added to the
// timeout. A health probe that fails returns its body with the error.
func (c Client) Get(ctx context.Context, route string, takes time.Duration) ([]byte, error) {
	host, err := c.onlyHostOrLeader(ctx)
	if err != nil {
		return nil, err
	}
	web, err := c.transport()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, c.inv.Timeout+takes)
	defer cancel()
	r, err := web.get(ctx, web.scheme+"://"+host+route)
	switch {
	case err == nil && r.cluster != "" && string(r.body) == "null": // see send
		return nil, exit.Refusedf("%w in the replica group of %s", ErrNotFound, host)
	case err == nil:
		return r.body, nil
	case exit.HasCode(err):
		return nil, err
	case json.Valid(r.body):
		return r.body, exit.Unreachablef("%s returned status 503", host)
	}
	return nil, exit.With(exit.Unreachable, err)
}

func (c Client) onlyHostOrLeader(ctx context.Context) (string, error) {
	hosts, err := c.inv.AdminHosts()
	if err != nil {
		return "", err
	}
	if len(hosts) == 1 {
		return hosts[0], nil
	}
	web, err := c.transport()
	if err != nil {
		return "", err
	}
	asking, cancel := c.inv.RequestContext(ctx)
	defer cancel()
	reports := make(chan *NodeReport, len(hosts))
	for _, host := range hosts {
		go func() { reports <- askNode(asking, web, host) }()
	}
	var problems []error
	for range hosts { // a node that hangs does not delay the leader's response
		r := <-reports
		if r.Err == nil && r.Leads() {
			return r.Host, nil
		}
		if r.Err != nil {
			problems = append(problems, r.Err)
		}
	}
	if i := slices.IndexFunc(problems, exit.HasCode); i >= 0 { // such as a refused token
		return "", problems[i]
	}
	if len(problems) == len(hosts) {
		return "", exit.Unreachablef("%s", describeProblems(problems))
	}
	return "", exit.Unreachablef("no listed node is the leader: choose one node with --server or --admin")
}
