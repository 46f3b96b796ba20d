package bench

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"

	"github.com/mortarmq/mortarmq/bench/internal/load"
	"github.com/mortarmq/mortarmq/internal/testkit/shapedlink"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// modelFlush is the time of a flush on the modelled device.
const modelFlush = "500us"

// smallJournals are for the rows in which many journals exist at once, possibly on tmpfs.
var smallJournals = map[string]any{"journal_file_bytes": 16 << 20, "journal_max_files": 8}

// nodeSpec describes a standalone mortard or a cluster.
type nodeSpec struct {
	program program
	count   int
	// dir gets the data directories.
	dir string
	// settings override Options.MortardSettings, which override the size of small journals.
	settings      map[string]any
	smallJournals bool
	// kafka and webSocket open those listeners.
	kafka, webSocket bool
	// peerProxy, if set, returns the address through which one node reaches another.
	peerProxy func(from, to int, addr string) (string, error)
}

func (h *Host) startMortard(ctx context.Context, o *Options) (err error) {
	key := h.key
	spec := nodeSpec{program: key.broker.program, count: key.nodes, dir: h.dir, settings: key.broker.settings,
		smallJournals: key.links != "", kafka: true}
	if key.broker.tls {
		file, err := h.certify()
		if err != nil {
			return err
		}
		spec.settings = map[string]any{"tls_cert_file": file, "tls_key_file": file}
	}
	if key.peerRoundTrip > 0 {
		spec.peerProxy = func(_, _ int, addr string) (string, error) {
			return load.StartProxy(ctx, addr, key.peerRoundTrip)
		}
	}
	if key.links.isShaped() {
		h.network = shapedlink.New(key.links.shape())
		spec.peerProxy = func(from, to int, addr string) (string, error) { return h.network.Via(from, to, addr), nil }
	}
	h.nodes, err = startNodes(ctx, o, spec)
	if err != nil {
		return err
	}
	h.firstLeader, err = h.nodes.Leader(ctx)
	if err != nil {
		h.nodes.Kill()
		return err
	}
	h.addr, h.kafkaAddr = h.nodes[h.firstLeader].ClientAddr, h.nodes[h.firstLeader].KafkaAddr
	if key.faults { // the leader will change
		h.addr, h.kafkaAddr = h.nodes.Addrs(), h.nodes.KafkaAddrs()
	}
	return nil
}

// startNodes starts the nodes on empty directories, and waits until all are healthy.
func startNodes(ctx context.Context, o *Options, spec nodeSpec) (harness.Nodes, error) {
	nodes := make(harness.Nodes, spec.count)
	for i := range nodes {
		nodes[i] = &harness.Node{ID: i, Name: fmt.Sprint("node ", i), Options: harness.Options{
			Binary: o.binary(spec.program), DataDir: nodeDataDir(spec.dir, i), Config: spec.config(o),
			LogPath: filepath.Join(o.Out, "mortard.log"), Kafka: spec.kafka}}
		if spec.program == modelProgram {
			nodes[i].Env = []string{"MORTARMQ_MODEL_FLUSH=" + modelFlush}
		}
	}
	if err := harness.DrawAddrs(nodes...); err != nil {
		return nil, err
	}
	if spec.webSocket {
		for _, n := range nodes {
			n.Config["listen_ws"] = n.WebSocketAddr
		}
	}
	if spec.count > 1 {
		if err := spec.join(nodes); err != nil {
			return nil, err
		}
	}
	err := nodes.Launch()
	if err == nil {
		err = nodes.AwaitHealthy(ctx)
	}
	if err != nil {
		nodes.Kill()
		return nil, err
	}
	return nodes, nil
}

func (spec nodeSpec) config(o *Options) map[string]any {
	config := map[string]any{"log_level": "warn"}
	if spec.smallJournals {
		maps.Copy(config, smallJournals)
	}
	maps.Copy(config, o.MortardSettings)
	maps.Copy(config, spec.settings)
	return config
}

// join configures the nodes as a cluster.
func (spec nodeSpec) join(nodes harness.Nodes) error {
	var errs []error
	via := func(from, to int, addr string) string {
		if spec.peerProxy == nil {
			return addr
		}
		proxy, err := spec.peerProxy(from, to, addr)
		errs = append(errs, err)
		return proxy
	}
	for i := range nodes {
		nodes.Join(i, via)
	}
	return errors.Join(errs...)
}

func nodeDataDir(dir string, node int) string { return filepath.Join(dir, "data", fmt.Sprint(node)) }

// nodePIDs returns the process id of each node.
func nodePIDs(nodes harness.Nodes) (pids []int) {
	for _, n := range nodes {
		pids = append(pids, n.Daemon().PID())
	}
	return pids
}
