package main

import (
	"cmp"
	"context"
	"strings"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/admin"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
)

func connectionsCommand(inv *invocation.Invocation) *cobra.Command {
	c := &cobra.Command{
		Use:   "connections [TEXT]",
		Short: "List client connections, with their names and users",
		Long: `List the client connections of every node in --admin, oldest first. With TEXT, list only those whose
client, user or address contains it. The token needs the admin grant.

The client is the name that a program gives itself, the client id of a Kafka or RocketMQ client, or the
User-Agent of an HTTP caller. If a node is unreachable, the others are listed and the exit code is 3.

Columns: node (its admin address), client, user, addr, transport, age_s, bytes_in, bytes_out.`,
		Example: `  mortarmq connections
  mortarmq connections billing --json`,
		Args: cobra.MaximumNArgs(1),
	}
	c.RunE = cli.Action(func(ctx context.Context, args []string) error {
		list, err := admin.New(inv).Connections(ctx, strings.Join(args, ""))
		if err != nil && len(list) == 0 {
			return err
		}
		return cmp.Or(invocation.PrintRows(inv, list), err)
	})
	return c
}
