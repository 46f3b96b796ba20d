package main

import (
	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/devcluster"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
)

func clusterCommand(inv *invocation.Invocation) *cobra.Command {
	return cli.Group("cluster", "Inspect the cluster, manage feature levels, or run a local cluster",
		clusterStatus(inv), clusterFeatures(inv), clusterFinalize(inv), devcluster.Command(inv))
}
