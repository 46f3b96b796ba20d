package main

import (
	"cmp"
	"context"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/contexts"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
)

// contextRow is a line of context list.
type contextRow struct {
	Name      string `json:"name"`
	Current   bool   `json:"current"`
	Server    string `json:"server"`
	Admin     string `json:"admin"`
	TLS       bool   `json:"tls"`
	TokenFile string `json:"token_file"`
	TLSCA     string `json:"tls_ca,omitempty" column:"-"`
	TLSCert   string `json:"tls_cert,omitempty" column:"-"`
	TLSKey    string `json:"tls_key,omitempty" column:"-"`
}

func (contextRow) WhenEmpty() string {
	return "no contexts; save one with 'mortarmq context add NAME --server HOST'"
}

func contextCommand(inv *invocation.Invocation) *cobra.Command {
	return cli.Group("context", "Save and select connection settings", contextAdd(inv), contextUse(inv),
		contextImport(inv), contextList(inv), contextRemove(inv))
}

// changeContexts saves what change does to the contexts file, and prints its result.
func changeContexts(inv *invocation.Invocation, change func(*contexts.File) (result string, err error)) error {
	path, err := contexts.Path()
	if err != nil {
		return exit.Usagef("%w", err)
	}
	unlock, err := contexts.Lock(path)
	if err != nil {
		return fmt.Errorf("saving contexts: %w", err)
	}
	defer unlock()
	f, _, err := invocation.LoadContexts()
	if err != nil {
		return err
	}
	result, err := change(f)
	if err != nil {
		return err
	}
	if err := f.Save(path); err != nil {
		return fmt.Errorf("saving contexts: %w", err)
	}
	return invocation.PrintRow(inv, settingRow{result})
}

func contextAdd(inv *invocation.Invocation) *cobra.Command {
	c := &cobra.Command{
		Use:   "add NAME --server ADDRESS",
		Short: "Save connection settings under a name",
		Long: `Save the given --server, --admin, --token-file and TLS flags under a name. Environment variables are not
saved, and the token stays in its file. Contexts are kept in mortarmq/contexts.json in your configuration
directory (~/.config on Linux).

The token is sent only to the addresses that the context names, and without --admin to the admin ports of
those servers. So list every node of a cluster. For spread topics, save a context for each replica group, all
with the same token file and TLS flags.

Columns: result (added or replaced).`,
		Example: `  mortarmq context add local --server 127.0.0.1 --use
  mortarmq context add prod --server mq1,mq2,mq3 --token-file prod.token --tls`,
		Args: cli.Names(1),
	}
	use := c.Flags().Bool("use", false, "also make it the current context")
	replace := c.Flags().Bool("replace", false, "replace a context of the same name")
	c.RunE = cli.Action(func(_ context.Context, args []string) error {
		added, err := inv.ContextFromFlags(args[0])
		if err != nil {
			return err
		}
		return saveContexts(inv, []contexts.Context{added}, *replace, *use)
	})
	return c
}

// saveContexts saves all of the contexts or none.
func saveContexts(inv *invocation.Invocation, added []contexts.Context, replace, use bool) error {
	return changeContexts(inv, func(f *contexts.File) (string, error) {
		result := "added"
		for _, c := range added {
			if f.Find(c.Name) != nil {
				if result = "replaced"; !replace {
					return "", exit.Usagef("context %q exists: add --replace, or use another name", c.Name)
				}
			}
			f.Put(c)
			if use {
				f.Current = c.Name
				warnOfOverrides(inv)
			}
		}
		return result, nil
	})
}

func warnOfOverrides(inv *invocation.Invocation) {
	for _, name := range []string{invocation.EnvContext, invocation.EnvServer, invocation.EnvAdmin,
		invocation.EnvToken, invocation.EnvTLSCA} {
		if os.Getenv(name) != "" {
			inv.Note("warning: %s is set and overrides the context", name)
		}
	}
}

func contextImport(inv *invocation.Invocation) *cobra.Command {
	c := &cobra.Command{
		Use:   "import FILE",
		Short: "Save the contexts in a file",
		Long: `Save the contexts in a file, such as the contexts.json that 'cluster init' writes. Token and TLS files
are not copied, so leave them in place. Relative names start in the directory of FILE.

Import only files that you trust: a context says which file to send as a token, and to which server.

Columns: result (added or replaced).`,
		Example:           `  mortarmq context import prod/contexts.json --use`,
		Args:              cli.Names(1),
		ValidArgsFunction: cobra.FixedCompletions(nil, cobra.ShellCompDirectiveDefault),
	}
	use := c.Flags().Bool("use", false, "also make the file's only context the current one")
	replace := c.Flags().Bool("replace", false, "replace contexts of the same names")
	c.RunE = cli.Action(func(_ context.Context, args []string) error {
		added, err := contexts.ReadForImport(args[0])
		switch {
		case err != nil:
			return exit.Usagef("%w", err)
		case *use && len(added) > 1:
			return exit.Usagef("%s has %d contexts: omit --use, then run 'mortarmq context use'", args[0], len(added))
		}
		return saveContexts(inv, added, *replace, *use)
	})
	return c
}

func contextUse(inv *invocation.Invocation) *cobra.Command {
	c := &cobra.Command{
		Use:   "use [NAME]",
		Short: "Select the context for later commands",
		Long: `Make a context the current one. --context and ` + invocation.EnvContext + ` select another for one command or shell.

Flags and environment variables override a context's settings. If they name a server that is not in the
context, none of its settings apply.

Columns: result (selected or cleared).`,
		Example: `  mortarmq context use prod
  mortarmq context use --none`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: cli.CompleteArg(invocation.ContextNames),
	}
	none := c.Flags().Bool("none", false, "select no context")
	c.RunE = cli.Action(func(_ context.Context, args []string) error {
		if *none == (len(args) == 1) {
			return exit.Usagef("give either a context's name or --none")
		}
		return changeContexts(inv, func(f *contexts.File) (string, error) {
			f.Current = ""
			if *none {
				return "cleared", nil
			}
			f.Current = args[0]
			if f.Find(f.Current) == nil {
				return "", invocation.NoContext(f.Current)
			}
			warnOfOverrides(inv)
			return "selected", nil
		})
	})
	return c
}

func contextList(inv *invocation.Invocation) *cobra.Command {
	return &cobra.Command{
		Use:   "list",
		Short: "List contexts",
		Long: `List the saved contexts. JSON output also has the TLS files.

Columns: name, current, server, admin, tls, token_file.`,
		Example: `  mortarmq context list`,
		Args:    cli.Names(0),
		RunE: cli.Action(func(context.Context, []string) error {
			f, _, err := invocation.LoadContexts()
			if err != nil {
				return err
			}
			selected := cmp.Or(inv.ContextName(), f.Current)
			if selected != "" && f.Find(selected) == nil {
				inv.Note("warning: the selected context %q does not exist; choose one with 'mortarmq context use'",
					selected)
			}
			var rows []contextRow
			for _, c := range f.Contexts {
				rows = append(rows, contextRow{c.Name, c.Name == selected, c.Server, c.Admin,
					c.TLS || c.TLSCA != "" || c.TLSCert != "", c.TokenFile, c.TLSCA, c.TLSCert, c.TLSKey})
			}
			return invocation.PrintRows(inv, rows)
		}),
	}
}

func contextRemove(inv *invocation.Invocation) *cobra.Command {
	return &cobra.Command{
		Use:   "remove NAME",
		Short: "Remove a context",
		Long: `Remove a context. Its token and TLS files are not deleted.

Columns: result (removed).`,
		Example:           `  mortarmq context remove staging`,
		Args:              cli.Names(1),
		ValidArgsFunction: cli.CompleteArg(invocation.ContextNames),
		RunE: cli.Action(func(_ context.Context, args []string) error {
			return changeContexts(inv, func(f *contexts.File) (string, error) {
				if f.Find(args[0]) == nil {
					return "", invocation.NoContext(args[0])
				}
				f.Remove(args[0])
				return "removed", nil
			})
		}),
	}
}
