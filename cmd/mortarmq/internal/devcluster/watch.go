//go:build linux

package devcluster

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

	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
)

const (
	// healthTimeout bounds a health check, because a process may be paused.
	pollInterval  = 250 * time.Millisecond
	healthTimeout = time.Second
)

// statusRow is a line of cluster dev.
type statusRow struct {
	Node   any    `json:"node"` // the node id; with several replica groups a name, such as g2/0 or etcd
	PID    int    `json:"pid"`  // 0 while it is down
	Client string `json:"client"`
	Admin  string `json:"admin"`
	State  string `json:"state"`
}

// watch shows the state of the processes and restarts those that exit, until ctx is canceled.
func (d *cluster) watch(ctx context.Context) error {
	show := d.showLines
	if d.inv.Tabular() {
		show = d.showTable
	}
	shown := make([]statusRow, len(d.nodes))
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
			if err := d.exited(n); err != nil {
				return err
			}
		case <-time.After(pollInterval):
		}
		for _, n := range d.nodes {
			if n.cmd == nil && time.Now().After(n.restartAt) {
				if err := d.start(n); err != nil {
					return err
				}
			}
		}
	}
}

// ask updates the state of all running processes.
func (d *cluster) ask(ctx context.Context) {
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

// shorten drops the dial errors of a node that waits for its peers, since their own rows show that. The piped output of
// a single group keeps them, because scripts rely on it.
func (d *cluster) shorten(state string) string {
	const waiting = "waiting for the other nodes to form the cluster"
	table := d.inv.Tabular()
	if (table || d.control != nil) && strings.HasPrefix(state, waiting) &&
		strings.Contains(state, "connection refused") {
		return waiting
	}
	return state
}

// healthOf returns the state in a node's /healthz, or "" if it does not respond.
func healthOf(ctx context.Context, admin string) string {
	return healthField(ctx, "http://"+admin+"/healthz", "state")
}

// healthField returns a field of the JSON object at url as text, or "" if there is none.
func healthField(ctx context.Context, url, field string) string {
	ctx, cancel := context.WithTimeout(ctx, healthTimeout)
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

func (n *process) row() statusRow {
	r := statusRow{Node: n.name, Client: n.client, Admin: n.admin, State: n.state}
	if n.cmd != nil {
		r.PID = n.cmd.Process.Pid
	}
	return r
}

// showLines prints what has changed.
func (d *cluster) showLines(shown []statusRow, first bool) error {
	for i, n := range d.nodes {
		r := n.row()
		if !first && r == shown[i] {
			continue
		}
		shown[i] = r
		if err := invocation.PrintRow(d.inv, r); err != nil {
			return err
		}
	}
	return nil
}

// showTable redraws the table in place.
func (d *cluster) showTable(shown []statusRow, first bool) error {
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
	b.WriteString("\x1b[?7l") // disable line wrapping, which would break the cursor movement
	b.Write(statusTable(shown))
	b.WriteString("\x1b[?7h")
	_, err := d.inv.Stdout.Write(b.Bytes()) // Invocation.Write would escape the cursor movements
	return invocation.OutputError(err)
}

// statusTable renders rows with a header. Each line clears the text to its right.
func statusTable(rows []statusRow) []byte {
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
