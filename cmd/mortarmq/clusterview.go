//go:build linux

package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"text/tabwriter"
	"time"
)

const (
	// devEvery is how often the nodes are asked, devPatience how long for an answer: a process may have been stopped.
	devEvery    = 250 * time.Millisecond
	devPatience = time.Second
)

// devRow is a line of cluster dev.
type devRow struct {
	Node   any    `json:"node"` // the node id; with several replica groups a name, such as g2/0 or etcd
	PID    int    `json:"pid"`  // 0 while it does not run
	Client string `json:"client"`
	Admin  string `json:"admin"`
	State  string `json:"state"`
}

// watch shows the nodes' states, and starts those again that end, until ctx does.
func (d *devCluster) watch(ctx context.Context) error {
	show := d.showLines
	if d.app.terminal && !d.app.json {
		show = d.showTable
	}
	shown := make([]devRow, len(d.nodes))
	for first := true; ; first = false {
		d.ask(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if err := show(shown, first); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case n := <-d.ended:
			if err := d.gone(n); err != nil {
				return err
			}
		case <-time.After(devEvery):
		}
		for _, n := range d.nodes {
			if n.cmd == nil && time.Now().After(n.back) {
				if err := d.start(n); err != nil {
					return err
				}
			}
		}
	}
}

// ask asks all nodes that run for their state.
func (d *devCluster) ask(ctx context.Context) {
	states := make([]string, len(d.nodes))
	var wg sync.WaitGroup
	for i, n := range d.nodes {
		if n.cmd != nil {
			wg.Go(func() { states[i] = n.health(ctx, n.admin) })
		}
	}
	wg.Wait()
	for i, n := range d.nodes {
		switch {
		case n.cmd == nil:
		case states[i] != "":
			n.state, n.served = d.shorten(states[i]), true
		case n.served:
			n.state = "no answer"
		}
	}
}

// shorten drops the dial errors of a node that waits for peers to start, since their own rows show that. The piped output of a single
// group is relied on by scripts and keeps them.
func (d *devCluster) shorten(state string) string {
	const waiting = "waiting for the other nodes to form the cluster"
	table := d.app.terminal && !d.app.json
	if (table || d.control != nil) && strings.HasPrefix(state, waiting) && strings.Contains(state, "connection refused") {
		return waiting
	}
	return state
}

// healthOf returns what a node's /healthz says, "" without an answer.
func healthOf(ctx context.Context, admin string) string {
	return healthField(ctx, "http://"+admin+"/healthz", "state")
}

// healthField returns a field of the JSON object at url as text, "" without an answer.
func healthField(ctx context.Context, url, field string) string {
	ctx, cancel := context.WithTimeout(ctx, devPatience)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return ""
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return ""
	}
	defer resp.Body.Close()
	var health map[string]any
	if json.NewDecoder(resp.Body).Decode(&health) != nil {
		return ""
	}
	if health[field] == nil {
		return ""
	}
	return fmt.Sprint(health[field])
}

func (n *devNode) row() devRow {
	r := devRow{Node: n.name, Client: n.client, Admin: n.admin, State: n.state}
	if n.cmd != nil {
		r.PID = n.cmd.Process.Pid
	}
	return r
}

// showLines prints what has changed.
func (d *devCluster) showLines(shown []devRow, first bool) error {
	for i, n := range d.nodes {
		r := n.row()
		if !first && r == shown[i] {
			continue
		}
		shown[i] = r
		if err := printRow(d.app, r); err != nil {
			return err
		}
	}
	return nil
}

// showTable draws the table over the last one.
func (d *devCluster) showTable(shown []devRow, first bool) error {
	changed := first
	for i, n := range d.nodes {
		r := n.row()
		changed = changed || r != shown[i]
		shown[i] = r
	}
	if !changed {
		return nil
	}
	var b bytes.Buffer
	if !first {
		fmt.Fprintf(&b, "\x1b[%dA", len(shown)+1)
	}
	b.WriteString("\x1b[?7l") // what does not fit is cut: a wrapped line would be one more to go up
	b.Write(devTable(shown))
	b.WriteString("\x1b[?7h")
	_, err := d.app.stdout.Write(b.Bytes()) // app.write would escape the cursor movements
	return outputError(err)
}

// devTable is a table with a header, each line of which clears what was to the right of it.
func devTable(rows []devRow) []byte {
	var cells bytes.Buffer
	w := tabwriter.NewWriter(&cells, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "NODE\tPID\tCLIENT\tADMIN\tSTATE")
	for _, r := range rows {
		pid := "-"
		if r.PID != 0 {
			pid = strconv.Itoa(r.PID)
		}
		fmt.Fprintf(w, "%v\t%s\t%s\t%s\t%s\n", r.Node, pid, r.Client, r.Admin, r.State)
	}
	_ = w.Flush() // to memory
	return bytes.ReplaceAll(cells.Bytes(), []byte("\n"), []byte("\x1b[K\n"))
}
