package admin

import (
	"context"
	"encoding/json"
	"errors"
	"net/url"
	"strconv"
	"sync"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
)

// connectionsPage is the most connections that the HTTP API returns at once.
const connectionsPage = 1000

// Connection is a client's connection to a node.
type Connection struct {
	// Node is the admin address of the node.
	Node      string `json:"node"`
	Client    string `json:"client"`
	User      string `json:"user"`
	Addr      string `json:"addr"`
	Transport string `json:"transport"`
	AgeS      int64  `json:"age_s"`
	BytesIn   uint64 `json:"bytes_in"`
	BytesOut  uint64 `json:"bytes_out"`
}

// WhenEmpty explains an empty table.
func (Connection) WhenEmpty() string { return "no connections to the nodes in --admin" }

// Connections lists the connections of every node in --admin whose client, user or address contains a text. If some
// nodes fail, it returns those of the others with the error.
func (c Client) Connections(ctx context.Context, contains string) ([]Connection, error) {
	ctx, cancel := c.inv.RequestContext(ctx)
	defer cancel()
	hosts, web, err := c.hostsAndTransport()
	if err != nil {
		return nil, err
	}
	lists, errs := make([][]Connection, len(hosts)), make([]error, len(hosts))
	var asking sync.WaitGroup
	for i, host := range hosts {
		asking.Go(func() { lists[i], errs[i] = web.connections(ctx, host, contains) })
	}
	asking.Wait()
	var all []Connection
	for i, list := range lists {
		if exit.HasCode(errs[i]) { // such as a refused token, which concerns all nodes
			return nil, errs[i]
		}
		all = append(all, list...)
	}
	if err := errors.Join(errs...); err != nil {
		return all, exit.With(exit.Unreachable, err)
	}
	return all, nil
}

func (t *transport) connections(ctx context.Context, host, contains string) (list []Connection, err error) {
	for {
		query := url.Values{
			"contains": {contains}, "offset": {strconv.Itoa(len(list))}, "limit": {strconv.Itoa(connectionsPage)},
		}
		r, err := t.get(ctx, t.scheme+"://"+host+"/api/v1/connections?"+query.Encode())
		if err != nil {
			return nil, err
		}
		var page struct{ Connections []Connection }
		if err := json.Unmarshal(r.body, &page); err != nil {
			return nil, exit.Refusedf("%s is not a compatible MortarMQ admin port: %w", host, err)
		}
		for _, c := range page.Connections {
			c.Node = host
			list = append(list, c)
		}
		if len(page.Connections) < connectionsPage {
			return list, nil
		}
	}
}
