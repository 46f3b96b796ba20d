package bench

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"time"

	"github.com/mortarmq/mortarmq/tests/harness"
)

// electionTimeout is how long a change of leader may take.
const electionTimeout = 60 * time.Second

// refusedConfiguration reports whether an error says that mortard exited because of its settings.
func refusedConfiguration(err error) bool {
	const status = 2
	if start, ok := errors.AsType[*harness.StartError](err); ok {
		return start.ExitCode == status
	}
	exit, ok := errors.AsType[*exec.ExitError](err)
	return ok && exit.ExitCode() == status
}

// startNodes starts a standalone broker or a cluster on empty directories, and waits until all nodes are healthy.
func (r *runner) startNodes(ctx context.Context, count int, kafka bool) (harness.Nodes, error) {
	nodes := make(harness.Nodes, count)
	for i := range nodes {
		nodes[i] = &harness.Node{ID: i, Name: fmt.Sprint("node ", i), Options: harness.Options{Binary: r.binary(),
			DataDir: nodeDataDir(r.dir, i), Config: r.config(), LogPath: r.mortardLog(),
			Kafka: kafka}}
		if r.target != nil && r.target.model {
			nodes[i].Env = []string{"MORTARMQ_MODEL_FLUSH=" + modelFlush}
		}
	}
	if err := harness.DrawAddrs(nodes...); err != nil {
		return nil, err
	}
	if r.target != nil && r.target.webSocket {
		for _, n := range nodes {
			n.Config["listen_ws"] = n.WebSocketAddr
		}
	}
	if count > 1 {
		if err := r.join(nodes); err != nil {
			return nil, err
		}
	}
	if err := launch(ctx, nodes); err != nil {
		nodes.Kill()
		return nil, err
	}
	return nodes, nil
}

// join configures the nodes as a cluster.
func (r *runner) join(nodes harness.Nodes) error {
	var errs []error
	via := func(from, to int, addr string) string {
		if r.target == nil || r.target.peerProxy == nil {
			return addr
		}
		proxy, err := r.target.peerProxy(from, to, addr)
		errs = append(errs, err)
		return proxy
	}
	for i := range nodes {
		nodes.Join(i, via)
	}
	return errors.Join(errs...)
}

// launch starts the nodes that are not running, and waits until all are healthy.
func launch(ctx context.Context, nodes harness.Nodes) error {
	if err := nodes.Launch(); err != nil {
		return err
	}
	return nodes.AwaitHealthy(ctx)
}

func leader(ctx context.Context, nodes harness.Nodes) (*harness.Node, error) {
	id, err := nodes.Leader(ctx)
	return nodes[id], err
}

// openCluster starts a cluster on an empty directory and finds its leader.
func openCluster(ctx context.Context, r *runner, s *Sample, count int) (server, error) {
	began := now()
	m, err := r.serve(ctx, count, false)
	if err != nil {
		return nil, err
	}
	s.StartSeconds = float64(now()-began) / 1e9
	return m, nil
}

// serve starts nodes and finds their leader.
func (r *runner) serve(ctx context.Context, count int, kafka bool) (*mortardServer, error) {
	nodes, err := r.startNodes(ctx, count, kafka)
	if err != nil {
		return nil, err
	}
	led, err := leader(ctx, nodes)
	if err != nil {
		nodes.Kill()
		return nil, err
	}
	m := &mortardServer{addr: led.ClientAddr, group: groupName, nodes: []*harness.Daemon{led.Daemon()}, byID: nodes}
	for _, other := range nodes {
		if other != led {
			m.nodes = append(m.nodes, other.Daemon())
		}
	}
	return m, nil
}
