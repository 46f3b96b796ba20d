package host

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"path/filepath"

	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/internal/testkit/shapedlink"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// modelFlush is the time of a flush on the modelled device.
const modelFlush = "500us"

// smallJournals are for the rows in which many journals exist at once, possibly on tmpfs.
var smallJournals = map[string]any{"journal_file_bytes": 16 << 20, "journal_max_files": 8}

// reservedAddr stands for the address that a node has reserved for a listener.
const reservedAddr = "reserved"

// AllPorts are the settings that open the listeners which a host otherwise lacks.
var AllPorts = map[string]any{"listen_ws": reservedAddr, "listen_rocketmq": reservedAddr}

// NodeSpec describes a standalone mortard or a cluster.
type NodeSpec struct {
	Program Program
	Count   int
	// Dir gets the data directories.
	Dir string
	// Settings override Options.MortardSettings, which override the size of small journals.
	Settings      map[string]any
	SmallJournals bool
	// kafka and WebSocket open those listeners.
	kafka, WebSocket bool
	// adminTLS is for the clients of an admin port that requires TLS.
	adminTLS *tls.Config
	// peerProxy, if set, returns the address through which one node reaches another.
	peerProxy func(from, to int, addr string) (string, error)
}

func (h *Host) startMortard(ctx context.Context, o *Options) (err error) {
	key := h.Key
	spec := NodeSpec{Program: key.Broker.Program, Count: key.Nodes, Dir: h.Dir, Settings: key.Broker.Settings,
		SmallJournals: key.Links != "", kafka: true}
	if key.Broker.TLS {
		file, err := h.certify()
		if err != nil {
			return err
		}
		spec.Settings = map[string]any{"tls_cert_file": file, "tls_key_file": file}
		maps.Copy(spec.Settings, key.Broker.Settings)
		if required, _ := spec.Settings["admin_tls"].(bool); required {
			spec.adminTLS = h.TLS
		}
	}
	if key.PeerRoundTrip > 0 {
		spec.peerProxy = func(_, _ int, addr string) (string, error) {
			return load.StartProxy(ctx, addr, key.PeerRoundTrip)
		}
	}
	if key.Links.IsShaped() {
		h.network = shapedlink.New(key.Links.shape())
		spec.peerProxy = func(from, to int, addr string) (string, error) { return h.network.Via(from, to, addr), nil }
	}
	h.Nodes, err = StartNodes(ctx, o, spec)
	if err != nil {
		return err
	}
	h.firstLeader, err = h.Nodes.Leader(ctx)
	if err != nil {
		h.Nodes.Kill()
		return err
	}
	h.Addr, h.KafkaAddr = h.Nodes[h.firstLeader].ClientAddr, h.Nodes[h.firstLeader].KafkaAddr
	if key.Faults { // the leader will change
		h.Addr, h.KafkaAddr = h.Nodes.Addrs(), h.Nodes.KafkaAddrs()
	}
	return nil
}

// StartNodes starts the nodes on empty directories, and waits until all are healthy.
func StartNodes(ctx context.Context, o *Options, spec NodeSpec) (harness.Nodes, error) {
	nodes := make(harness.Nodes, spec.Count)
	for i := range nodes {
		nodes[i] = &harness.Node{ID: i, Name: fmt.Sprint("node ", i), Options: harness.Options{
			Binary: o.binary(spec.Program), DataDir: nodeDataDir(spec.Dir, i), Config: spec.config(o),
			LogPath: filepath.Join(o.Out, "mortard.log"), Kafka: spec.kafka, Admin: harness.AdminAccess{TLS: spec.adminTLS}}}
		if spec.Program == ModelProgram {
			nodes[i].Env = []string{"MORTARMQ_MODEL_FLUSH=" + modelFlush}
		}
	}
	if err := harness.DrawAddrs(nodes...); err != nil {
		return nil, err
	}
	for _, n := range nodes {
		if spec.WebSocket || n.Config["listen_ws"] == reservedAddr {
			n.Config["listen_ws"] = n.WebSocketAddr
		}
		if n.Config["listen_rocketmq"] == reservedAddr {
			n.Config["listen_rocketmq"] = n.RocketMQAddr
		}
	}
	if spec.Count > 1 {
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

func (spec NodeSpec) config(o *Options) map[string]any {
	config := map[string]any{"log_level": "warn"}
	if spec.SmallJournals {
		maps.Copy(config, smallJournals)
	}
	maps.Copy(config, o.MortardSettings)
	maps.Copy(config, spec.Settings)
	return config
}

// join configures the nodes as a cluster.
func (spec NodeSpec) join(nodes harness.Nodes) error {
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

// NodePIDs returns the process id of each node.
func NodePIDs(nodes harness.Nodes) (pids []int) {
	for _, n := range nodes {
		pids = append(pids, n.Daemon().PID())
	}
	return pids
}
