package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/spf13/cobra"
)

// statusPatience is how long cluster status waits for a node unless --timeout is given.
const statusPatience = 3 * time.Second

// The values of the health column.
const (
	healthGood        = "healthy"
	healthBad         = "unhealthy"
	healthConnected   = "connected"
	healthUnreachable = "unreachable"
)

// optional is a number that may be unknown: "-" in a column and null in JSON.
type optional struct {
	value int64
	known bool
}

func (o optional) String() string {
	if !o.known {
		return "-"
	}
	return strconv.FormatInt(o.value, 10)
}

// MarshalJSON implements json.Marshaler.
func (o optional) MarshalJSON() ([]byte, error) {
	if !o.known {
		return []byte("null"), nil
	}
	return json.Marshal(o.value)
}

// nodeRow is a line of cluster status.
type nodeRow struct {
	Node     optional `json:"node"`
	Admin    string   `json:"admin"`
	Role     string   `json:"role"`
	Health   string   `json:"health"`
	Version  string   `json:"version"`
	LagBytes optional `json:"lag_bytes"`
	State    string   `json:"state"`
}

// nodeReport is what one admin address has answered.
type nodeReport struct {
	host   string
	err    error
	broker struct {
		NodeID  int64  `json:"node_id"`
		Version string `json:"version"`
		Healthy bool   `json:"healthy"`
		State   string `json:"state"`
		Fenced  bool   `json:"writes_fenced"`
	}
	leader     leaderRow
	noMajority bool
	peers      []peerReport
}

// peerReport is an element of /nodes.
type peerReport struct {
	NodeID    int64  `json:"node_id"`
	Connected bool   `json:"connected"`
	LagBytes  *int64 `json:"lag_bytes"`
}

func (r *nodeReport) leads() bool {
	return int64(r.leader.LeaderID) == r.broker.NodeID && !r.noMajority
}

func (a *app) clusterStatus() *cobra.Command {
	return &cobra.Command{
		Use:   "status",
		Short: "Show the role, health, version and lag of every node",
		Long: `Query all admin addresses at once and show every node of the cluster. Each address has 3 seconds to
respond unless --timeout is given.

A node that does not respond, or is not listed in --admin, is shown as the other nodes see it: connected
or unreachable. Lag is the journal data that is not yet durable on a node. The exit code is 0 if any
node responds; use the admin port's /readyz for monitoring.

Columns: node, admin, role (leader, follower, standalone or unknown), health (healthy, unhealthy,
connected or unreachable), version, lag_bytes, state.`,
		Example: `  mortarmq cluster status --admin node-1,node-2,node-3
  mortarmq cluster status --context prod --json`,
		Args: names(0),
		RunE: does(a.showClusterStatus),
	}
}

func (a *app) showClusterStatus(ctx context.Context, _ []string) error {
	hosts, err := a.adminHosts()
	if err != nil {
		return err
	}
	web, err := a.adminClient()
	if err != nil {
		return err
	}
	if !a.global.Changed("timeout") {
		a.timeout = statusPatience
	}
	asking, cancel := a.requestContext(ctx)
	defer cancel()
	seen := map[string]bool{}
	hosts = slices.DeleteFunc(hosts, func(host string) bool {
		repeated := seen[host]
		seen[host] = true
		return repeated
	})
	reports := make([]*nodeReport, len(hosts))
	var wg sync.WaitGroup
	for i, host := range hosts {
		wg.Go(func() { reports[i] = askNode(asking, web, host) })
	}
	if wg.Wait(); ctx.Err() != nil {
		return errInterrupted
	}
	responded := slices.ContainsFunc(reports, func(r *nodeReport) bool { return r.err == nil })
	for _, r := range reports {
		if !responded && errors.As(r.err, new(*failure)) { // such as a refused token
			return r.err
		}
		if r.err != nil {
			a.note("%v", r.err)
		}
	}
	if slices.ContainsFunc(reports, func(r *nodeReport) bool { return r.broker.Fenced }) {
		a.note(fencedNote)
	}
	if err := printRows(a, nodeRows(reports)); err != nil || responded {
		return err
	}
	return unreachablef("no node reported its status")
}

func askNode(ctx context.Context, web *adminClient, host string) *nodeReport {
	r := &nodeReport{host: host}
	get := func(path string, v any) error {
		answer, err := getAdmin(ctx, web, web.scheme+"://"+host+path)
		if err != nil {
			return err
		}
		r.noMajority = r.noMajority || answer.noMajority
		if err := json.Unmarshal(answer.body, v); err != nil {
			return refusedf("%s is not a compatible MortarMQ admin port: %w", host, err)
		}
		return nil
	}
	if r.err = get("/broker", &r.broker); r.err == nil {
		r.err = get("/leader", &r.leader)
	}
	if r.err == nil {
		if err := get("/nodes", &r.peers); !errors.Is(err, errNotFound) { // older brokers lack the route
			r.err = err
		}
	}
	return r
}

// nodeRows returns one row for each node, ordered by id.
func nodeRows(reports []*nodeReport) (rows []nodeRow) {
	var answered []*nodeReport
	var silent []string
	for _, r := range reports {
		if r.err != nil {
			silent = append(silent, r.host)
			continue
		}
		answered = append(answered, r)
		rows = append(rows, r.row())
	}
	// The newest leader knows most, so it comes first.
	rank := func(r *nodeReport) int64 {
		if r.leads() {
			return int64(r.leader.LeaderEpoch)
		}
		return -1
	}
	slices.SortStableFunc(answered, func(a, b *nodeReport) int { return cmp.Compare(rank(b), rank(a)) })
	for _, r := range answered {
		for _, p := range r.peers {
			rows = r.addPeer(rows, p)
		}
	}
	switch hearsay := rows[len(answered):]; {
	case len(hearsay) == 1 && len(silent) == 1:
		hearsay[0].Admin = silent[0]
	case len(hearsay) == 0: // otherwise these addresses belong to those rows, in an unknown order
		for _, host := range silent {
			rows = append(rows, nodeRow{Admin: host, Role: "unknown", Health: healthUnreachable, State: "no status from this address"})
		}
	}
	slices.SortStableFunc(rows, func(a, b nodeRow) int { return cmp.Compare(a.Node.order(), b.Node.order()) })
	return rows
}

// order sorts unknown values last.
func (o optional) order() uint64 {
	if !o.known {
		return ^uint64(0)
	}
	return uint64(o.value)
}

func (r *nodeReport) row() nodeRow {
	row := nodeRow{Node: optional{r.broker.NodeID, true}, Admin: r.host, Role: "follower", Health: healthBad, Version: r.broker.Version, State: r.broker.State}
	if r.broker.Healthy {
		row.Health = healthGood
	}
	switch {
	case r.leader.Nodes == 1:
		row.Role = "standalone"
	case r.leads():
		row.Role = "leader"
	case r.leader.LeaderID < 0 || r.noMajority:
		row.Role = "unknown"
	}
	return row
}

// addPeer adds what r knows about a node to what the rows do not say yet.
func (r *nodeReport) addPeer(rows []nodeRow, p peerReport) []nodeRow {
	id := optional{p.NodeID, true}
	i := slices.IndexFunc(rows, func(row nodeRow) bool { return row.Node == id })
	if i < 0 {
		i, rows = len(rows), append(rows, nodeRow{Node: id, Role: "unknown", Health: healthUnreachable, State: "no responding node is connected to it"})
	}
	row := &rows[i]
	if row.Health == healthUnreachable && p.Connected {
		row.Health, row.State = healthConnected, "as seen by node "+strconv.FormatInt(r.broker.NodeID, 10)
		if int64(r.leader.LeaderID) == p.NodeID {
			row.Role = "leader"
		} else if r.leader.LeaderID >= 0 && !r.noMajority {
			row.Role = "follower"
		}
	}
	if !row.LagBytes.known && p.LagBytes != nil {
		row.LagBytes = optional{*p.LagBytes, true}
	}
	return rows
}
