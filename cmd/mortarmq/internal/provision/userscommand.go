package provision

import (
	"context"
	"slices"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/access"
)

const editHelp = `The file is validated and replaced atomically. It keeps its owner, mode and other contents, and is
saved as UTF-8. A broker reloads it within a second; in a cluster, copy it to every node.`

type tokenRow struct {
	Token string `json:"token"`
}

type resultRow struct {
	Result string `json:"result"`
}

// UsersCommand returns the command users.
func UsersCommand(inv *invocation.Invocation) *cobra.Command {
	c := cli.Group("users", "Add and remove the users of an auth file", usersAdd(inv), usersRemove(inv))
	c.Args = func(cmd *cobra.Command, args []string) error {
		if len(args) > 0 && (args[0] == "list" || args[0] == "ls") {
			return exit.Usagef("unknown command %q: 'mortarmq auth check FILE' lists a file's users", args[0])
		}
		return cli.KnownCommand(cmd, args)
	}
	return c
}

func fileFlag(c *cobra.Command) *string {
	path := c.Flags().String("file", "", "the auth `file` to change")
	_ = c.MarkFlagRequired("file") // it fails only for an unknown flag
	return path
}

func usersAdd(inv *invocation.Invocation) *cobra.Command {
	c := &cobra.Command{
		Use:   "add NAME --file FILE",
		Short: "Add a user and print its new token",
		Long: `Add a user to an auth file, which is created if it is missing, and print the user's token. The file gets
only a digest, so the token cannot be shown again. Separate patterns with commas; * matches any text.

Without --groups, the user's consumer groups and producer groups must start with its name. A user with
--admin '*' or --consume '*' may use any.

` + editHelp + `

Columns: token.`,
		Example: `  mortarmq users add shop --file users.json --publish 'orders.*' > shop.token
  mortarmq users add billing --file users.json --consume 'orders.*'
  mortarmq users add mail --file users.json --consume 'orders.*' --groups receipts,reminders`,
		Args: cli.Names(1),
	}
	var u user
	path, f := fileFlag(c), c.Flags()
	f.StringSliceVar(&u.Publish, "publish", nil, "allow publishing to the topics that match these `patterns`")
	f.StringSliceVar(&u.Consume, "consume", nil, "allow reading the topics that match these `patterns`")
	f.StringSliceVar(&u.Groups, "groups", nil, "allow the groups that match these `patterns` (default: NAME*)")
	f.StringSliceVar(&u.Admin, "admin", nil, "allow managing the topics that match these `patterns`")
	f.BoolVar(&u.Monitor, "monitor", false, "allow reading metrics and statistics")
	f.StringVar(&u.Description, "description", "", "a `text` for those who read the file")
	c.RunE = cli.Action(func(_ context.Context, args []string) error {
		if err := noEmptyLists(f); err != nil {
			return err
		}
		if len(u.Publish)+len(u.Consume)+len(u.Admin) == 0 && !u.Monitor {
			return exit.Usagef("the user needs a grant: use --publish, --consume, --admin or --monitor")
		}
		u.Name = args[0]
		token, created, err := addUser(*path, u)
		if err != nil {
			return err
		}
		if created {
			inv.Note("created %s, which only you can read; the broker's user must be able to read it", *path)
		}
		return invocation.PrintRow(inv, tokenRow{token})
	})
	return c
}

func usersRemove(inv *invocation.Invocation) *cobra.Command {
	c := &cobra.Command{
		Use:   "remove NAME --file FILE",
		Short: "Remove a user",
		Long: `Remove a user from an auth file. Brokers close its connections when they load the file.

` + editHelp + `

Columns: result (removed).`,
		Example: `  mortarmq users remove shop --file users.json`,
		Args:    cli.Names(1),
	}
	path := fileFlag(c)
	c.RunE = cli.Action(func(_ context.Context, args []string) error {
		rules, err := removeUser(*path, args[0])
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(rules.Users, func(u *access.User) bool { return len(u.Admin) > 0 }) {
			inv.Note("warning: no user in %s has the admin grant", *path)
		}
		return invocation.PrintRow(inv, resultRow{"removed"})
	})
	return c
}
