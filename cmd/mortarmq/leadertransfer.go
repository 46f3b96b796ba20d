package main

import (
	"context"
	"math"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
)

// transferRow is the result of leader transfer.
type transferRow struct {
	LeaderID    int    `json:"leader_id"`
	LeaderEpoch uint64 `json:"leader_epoch"`
	Moved       bool   `json:"moved"`
}

func leaderTransfer(inv *invocation.Invocation) *cobra.Command {
	return &cobra.Command{
		Use:   "transfer NODE",
		Short: "Make another node the leader",
		Long: `Make the node with this node_id the leader, for example before maintenance on the current one.

The leader commits the writes that it has accepted and redirects its clients. The command returns when NODE serves.
It is refused if NODE is down, still catching up or out of disk space; the leader then continues undisturbed.
Running it again is harmless. It needs the admin grant.

Columns: leader_id, leader_epoch, moved (false if NODE was already the leader).`,
		Example: "  mortarmq leader transfer 1",
		Args:    cobra.ExactArgs(1),
		RunE: cli.Action(func(ctx context.Context, args []string) error {
			node, err := strconv.ParseUint(args[0], 10, 16)
			if err != nil || node == math.MaxUint16 {
				return exit.Usagef("NODE is %q: give a node_id, as listed by 'mortarmq cluster status'", args[0])
			}
			var result client.Leadership
			err = inv.Request(ctx, func(ctx context.Context, c *client.Client) (err error) {
				result, err = c.TransferLeader(ctx, int(node))
				return inv.BrokerError(err)
			})
			if err != nil {
				return err
			}
			return invocation.PrintRow(inv, transferRow{int(node), result.Epoch, result.Moved})
		}),
	}
}
