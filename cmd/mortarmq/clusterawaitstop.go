package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/admin"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
)

func clusterAwaitStop(inv *invocation.Invocation) *cobra.Command {
	return &cobra.Command{
		Use:   "await-stop",
		Short: "Wait until a node can stop without stopping writes",
		Long: `Wait until the cluster can do without the node that --admin names. That is when the node reports
all three healthy and connected, when it has stopped, or when it has been unhealthy or silent for 10 s or half
of --timeout. A node takes up to 3 s to notice that another has frozen.

It needs no token, and suits a hook that runs before a broker is stopped. If --admin lists several nodes, it
takes the one whose name begins with this host's.

After --timeout, here 10 minutes by default, the exit code is 3.`,
		Example: `  mortarmq cluster await-stop --admin node-1 --timeout 5m`,
		Args:    cli.Names(0),
		RunE: cli.Action(func(ctx context.Context, _ []string) error {
			limit := inv.Timeout
			if !inv.Given("timeout") {
				limit = readyTimeout
			}
			return admin.New(inv).AwaitDispensable(ctx, limit)
		}),
	}
}
