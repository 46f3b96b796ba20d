package main

import (
	"context"

	"github.com/spf13/cobra"
)

func (a *app) clusterCommand() *cobra.Command {
	return group("cluster", "Inspect the cluster, manage feature levels, or run a local cluster", a.clusterStatus(), a.clusterFeatures(), a.clusterFinalize(), a.clusterDev())
}

func (a *app) clusterDev() *cobra.Command {
	var dir, mortard string
	var port int
	c := &cobra.Command{
		Use:   "dev",
		Short: "Run a local three-node cluster (Linux only)",
		Long: `Run three mortard processes on loopback until Ctrl-C. Linux only.

The first two lines set MORTAR_SERVER and MORTAR_ADMIN; paste them into another terminal. The state of
the nodes follows, as a live table on a terminal and otherwise as one line per change.

To see a failover, kill a node (kill -9 PID) or pause it (kill -STOP PID). A node that exits is
restarted after 5 seconds.

Columns: node, pid, client, admin, state.`,
		Example: `  mortarmq cluster dev
  mortarmq cluster dev --dir ./cluster --port 17188`,
		Args: cobra.NoArgs,
	}
	f := c.Flags()
	f.StringVar(&dir, "dir", "", "`directory` that keeps data and logs between runs (default: temporary, removed on exit)")
	f.IntVar(&port, "port", 7188, "first node's client port; peer and admin are +1 and +2, other nodes +10 and +20; 0 picks free ports")
	f.StringVar(&mortard, "mortard", "", "`path` of the broker executable (default: next to mortarmq, or in PATH)")
	c.RunE = does(func(ctx context.Context, _ []string) error { return a.runDev(ctx, dir, mortard, port) })
	return c
}
