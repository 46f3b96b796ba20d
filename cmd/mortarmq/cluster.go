package main

import (
	"context"

	"github.com/spf13/cobra"
)

func (a *app) clusterCommand() *cobra.Command {
	return group("cluster", "Manage feature levels, or run a local cluster", a.clusterFeatures(), a.clusterFinalize(), a.clusterDev())
}

func (a *app) clusterDev() *cobra.Command {
	var dir, mortard string
	var port int
	c := &cobra.Command{
		Use:   "dev",
		Short: "Run three nodes on this machine to try things out, until Ctrl-C: node, pid, client, admin, state",
		Long: `Run a cluster of three mortard processes on loopback, show what state each is in, and end them with Ctrl-C.

On a terminal that is a table that stays up to date; otherwise there is a line for each change. The lines before it set
MORTAR_SERVER and MORTAR_ADMIN for other terminals, so that mortarmq there knows all three nodes.

Kill one (kill -9 PID) or stop it (kill -STOP PID) and watch the others: one that has ended is started again after 5 s.
Without --dir the data is in a temporary directory that is removed at the end.

Columns: node, pid, client, admin, state.`,
		Example: `  mortarmq cluster dev
  mortarmq cluster dev --dir ./cluster --port 17188`,
		Args: cobra.NoArgs,
	}
	f := c.Flags()
	f.StringVar(&dir, "dir", "", "where the nodes keep their data and logs, for the next time too; nothing there is removed")
	f.IntVar(&port, "port", 7188, "client port of the first node; its peer and admin ports follow, the next nodes' are 10 and 20 higher. 0 takes free ones")
	f.StringVar(&mortard, "mortard", "", "the broker's program; without it the one beside this program, or in PATH")
	c.RunE = does(func(ctx context.Context, _ []string) error { return a.runDev(ctx, dir, mortard, port) })
	return c
}
