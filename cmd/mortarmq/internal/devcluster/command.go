// Package devcluster implements the command cluster dev, which runs a cluster on this machine.
package devcluster

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
)

// defaultPort is the default of --port.
const defaultPort = 7188

// maxGroups bounds --groups: each replica group is three brokers on this machine.
const maxGroups = 8

// options are the flags of cluster dev.
type options struct {
	dir                      string
	mortard, mortarctl, etcd string
	port, groups             int
}

// Command returns the command dev.
func Command(inv *invocation.Invocation) *cobra.Command {
	var o options
	c := &cobra.Command{
		Use:   "dev",
		Short: "Run a local three-node cluster (Linux only)",
		Long: `Run three mortard processes on loopback until Ctrl-C. Linux only.

The first two lines set MORTAR_SERVER and MORTAR_ADMIN; paste them into another terminal. The state of
the nodes follows, as a live table on a terminal and otherwise as one line per change.
The console's address goes to standard error.

To see a failover, kill a node (kill -9 PID) or pause it (kill -STOP PID). A node that exits is
restarted after 5 seconds. Kafka clients use ports 9092 to 9094 or, with another --port, each node's
client port +6. RocketMQ clients use ports 8081 to 8083, or the client port +7. JavaScript clients
use the client port +8, over WebSocket.

With --groups 2 or more, run that many replica groups, named g1, g2 and so on, with etcd and the
controller mortarctl. A third line sets MORTARCTL_ETCD. Spread topics can be created once the
controller's state says that all groups are registered. Kafka clients see one cluster, whose home is g1;
its other nodes have the Kafka ports from 9095 on.

Columns: node, pid, client, admin, state.`,
		Example: `  mortarmq cluster dev
  mortarmq cluster dev --dir ./cluster --port 17188
  mortarmq cluster dev --groups 2`,
		Args: cobra.NoArgs,
	}
	f := c.Flags()
	f.StringVar(&o.dir, "dir", "",
		"`directory` that keeps data and logs between runs (default: temporary, removed on exit)")
	f.IntVar(&o.port, "port", defaultPort,
		"first node's client port; peer and admin are +1 and +2, other nodes +10 and +20; 0 picks free ports")
	f.StringVar(&o.mortard, "mortard", "", "`path` of the broker executable (default: next to mortarmq, or in PATH)")
	f.IntVar(&o.groups, "groups", 1,
		"number of replica groups, 1 to 8; each takes the next 30 ports, etcd +3 and +4, the controller +5")
	f.StringVar(&o.mortarctl, "mortarctl", "",
		"`path` of the controller executable, for --groups (default: next to mortarmq, or in PATH)")
	f.StringVar(&o.etcd, "etcd", "",
		"`path` of the etcd executable, for --groups (default: next to mortarmq, or in PATH)")
	c.RunE = cli.Action(func(ctx context.Context, _ []string) error { return run(ctx, inv, o) })
	return c
}
