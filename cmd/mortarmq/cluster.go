package main

import (
	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/devcluster"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/provision"
)

func clusterCommand(inv *invocation.Invocation) *cobra.Command {
	return cli.Group("cluster", "Set up or inspect a cluster, manage feature levels, or run a local cluster",
		provision.InitCommand(inv), clusterStatus(inv), clusterFeatures(inv), clusterFinalize(inv),
		clusterAwaitStop(inv), devcluster.Command(inv))
}
