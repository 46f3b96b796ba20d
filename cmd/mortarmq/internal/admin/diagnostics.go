package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/waits/diagnosis"
)

// latencyFile has the report of "mortarmq latency".
const latencyFile = "latency.json"

// NodeFiles is what one node contributes to a debug bundle.
type NodeFiles struct {
	Host string
	// Files has the responses by file name, and Errors the reason for each file that is missing.
	Files  map[string][]byte
	Errors map[string]error
}

// ClusterSize returns how many nodes this one knows, or 0.
func (n *NodeFiles) ClusterSize() int {
	var leader struct{ Nodes int }
	_ = json.Unmarshal(n.Files["leader.json"], &leader) // Errors reports a missing file
	return leader.Nodes
}

// Diagnostics collects the files of a debug bundle from all nodes in --admin at once. It profiles them for the given
// number of seconds.
func (c Client) Diagnostics(ctx context.Context, seconds int) ([]*NodeFiles, error) {
	hosts, web, err := c.hostsAndTransport()
	if err != nil {
		return nil, err
	}
	web.token = sync.OnceValues(web.token) // its file may be a pipe
	var nodes []*NodeFiles
	var wg sync.WaitGroup
	for _, host := range slices.Compact(slices.Sorted(slices.Values(hosts))) {
		n := &nodeCollector{web: web, timeout: c.inv.Timeout}
		n.NodeFiles = NodeFiles{host, map[string][]byte{}, map[string]error{}}
		nodes = append(nodes, &n.NodeFiles)
		wg.Go(func() { n.collect(ctx, seconds) })
	}
	wg.Wait()
	if ctx.Err() != nil {
		return nil, invocation.ErrInterrupted
	}
	return nodes, nil
}

type nodeCollector struct {
	web     *transport
	timeout time.Duration
	mu      sync.Mutex
	NodeFiles
}

// collect leaves out pprof/cmdline and the goroutine dump with arguments, because both may contain secrets.
func (n *nodeCollector) collect(ctx context.Context, seconds int) {
	n.fetch(ctx, 0, map[string]string{"health.json": "/healthz"})
	if len(n.Errors) > 0 {
		return
	}
	n.fetch(ctx, 0, map[string]string{
		"ready.json": "/readyz", "broker.json": "/broker", "leader.json": "/leader", "nodes.json": "/nodes",
		"settings.json": "/debug/settings", "metrics-1.txt": "/metrics", "stall.trace": "/debug/stall-trace",
		"goroutines.txt": "/debug/pprof/goroutine?debug=1", "heap.pprof": "/debug/pprof/heap",
	})
	profile := func(name string) string { return fmt.Sprintf("/debug/pprof/%s?seconds=%d", name, seconds) }
	duration := time.Duration(seconds) * time.Second
	n.fetch(ctx, duration+readingsTime, map[string]string{
		"cpu.pprof": profile("profile"), "mutex.pprof": profile("mutex"), "block.pprof": profile("block"),
		latencyFile: latencyPath("", duration, diagnosis.DefaultTarget),
	})
	n.fetch(ctx, 0, map[string]string{"metrics-2.txt": "/metrics"})
}

// fetch requests paths, by file name, at once. Each is expected to take the given time.
func (n *nodeCollector) fetch(ctx context.Context, takes time.Duration, paths map[string]string) {
	ctx, cancel := context.WithTimeout(ctx, takes+n.timeout)
	defer cancel()
	var wg sync.WaitGroup
	for file, path := range paths {
		wg.Go(func() {
			r, err := n.web.get(ctx, n.web.scheme+"://"+n.Host+path)
			n.mu.Lock()
			defer n.mu.Unlock()
			// An unhealthy node describes its state with status 503, but a refused measurement is no report.
			if err == nil || (file != latencyFile && json.Valid(r.body)) {
				n.Files[file] = r.body
			} else {
				n.Errors[file] = err
			}
		})
	}
	wg.Wait()
}

// Err returns why the first missing file is missing, or nil. A file that a node does not have is no failure: it may
// have no stall trace, or have its metrics disabled.
func (n *NodeFiles) Err() error {
	for _, file := range slices.Sorted(maps.Keys(n.Errors)) {
		err := n.Errors[file]
		if file == latencyFile && errors.Is(err, ErrDenied) {
			continue // without tokens, the HTTP API serves only its own host, unlike the other routes
		}
		if len(n.Files) == 0 || !errors.Is(err, ErrNotFound) {
			return err
		}
	}
	return nil
}
