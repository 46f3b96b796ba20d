package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/contexts"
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

func (contextRow) whenEmpty() string {
	return "no contexts; save one with 'mortarmq context add NAME --server HOST'"
}

func (a *app) contextCommand() *cobra.Command {
	return group("context", "Save and select connection settings", a.contextAdd(), a.contextUse(), a.contextList(), a.contextRemove())
}

func loadContexts() (f *contexts.File, path string, err error) {
	if path, err = contexts.Path(); err == nil {
		f, err = contexts.Load(path)
	}
	if err != nil {
		return nil, "", usagef("%w", err)
	}
	return f, path, nil
}

// changeContexts saves what change does to the contexts file, and prints its result.
func (a *app) changeContexts(change func(*contexts.File) (result string, err error)) error {
	path, err := contexts.Path()
	if err != nil {
		return usagef("%w", err)
	}
	unlock, err := contexts.Lock(path)
	if err != nil {
		return fmt.Errorf("saving contexts: %w", err)
	}
	defer unlock()
	f, _, err := loadContexts()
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
	return printRow(a, settingRow{result})
}

func noContext(name string) error {
	return usagef("there is no context %q: see 'mortarmq context list'", name)
}

func contextNames(context.Context) (names []string, err error) {
	f, _, err := loadContexts()
	if err != nil {
		return nil, err
	}
	for _, c := range f.Contexts {
		names = append(names, c.Name)
	}
	return names, nil
}

func (a *app) contextAdd() *cobra.Command {
	c := &cobra.Command{
		Use:   "add NAME --server ADDRESS",
		Short: "Save connection settings under a name",
		Long: `Save the given --server, --admin, --token-file and TLS flags under a name. Environment variables are not
saved, and the token stays in its file. Contexts are kept in mortarmq/contexts.json in your configuration
directory (~/.config on Linux).

The token is sent only to the addresses that the context names, so list every node of a cluster, and
give --admin if the admin port needs a token.

Columns: result (added or replaced).`,
		Example: `  mortarmq context add local --server 127.0.0.1 --use
  mortarmq context add prod --server mq1,mq2,mq3 --admin https://mq1,https://mq2,https://mq3 --token-file prod.token --tls`,
		Args: names(1),
	}
	use := c.Flags().Bool("use", false, "also make it the current context")
	replace := c.Flags().Bool("replace", false, "replace a context of the same name")
	c.RunE = does(func(_ context.Context, args []string) error {
		added, err := a.contextFromFlags(args[0])
		if err != nil {
			return err
		}
		return a.changeContexts(func(f *contexts.File) (string, error) {
			result := "added"
			if f.Find(added.Name) != nil {
				if result = "replaced"; !*replace {
					return "", usagef("context %q exists: add --replace, or use another name", added.Name)
				}
			}
			if f.Put(added); *use {
				f.Current = added.Name
			}
			return result, nil
		})
	})
	return c
}

func (a *app) contextFromFlags(name string) (c contexts.Context, err error) {
	switch {
	case a.global.Changed("token"):
		return c, usagef("a context does not store a token: save it in a file and use --token-file")
	case !a.global.Changed("server"):
		return c, usagef("--server is required")
	}
	c = contexts.Context{Name: name, Server: a.server, TLS: a.tls.on}
	if a.global.Changed("admin") {
		if _, err := a.listedAdminHosts(); err != nil {
			return c, err
		}
		c.Admin = a.admin
	}
	for _, file := range []struct {
		flag string
		to   *string
	}{{"token-file", &c.TokenFile}, {"tls-ca", &c.TLSCA}, {"tls-cert", &c.TLSCert}, {"tls-key", &c.TLSKey}} {
		flag := a.global.Lookup(file.flag)
		if !flag.Changed {
			continue
		}
		if _, err = os.Stat(flag.Value.String()); err == nil {
			*file.to, err = filepath.Abs(flag.Value.String())
		}
		if err != nil {
			return c, usagef("--%s: %w", file.flag, err)
		}
	}
	if err := c.Validate(); err != nil {
		return c, usagef("%w", err)
	}
	return c, nil
}

func (a *app) contextUse() *cobra.Command {
	c := &cobra.Command{
		Use:   "use [NAME]",
		Short: "Select the context for later commands",
		Long: `Make a context the current one. --context and ` + envContext + ` select another for one command or shell.

Flags and environment variables override a context's settings. If they name a server that is not in the
context, none of its settings apply.

Columns: result (selected or cleared).`,
		Example: `  mortarmq context use prod
  mortarmq context use --none`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: a.completeWith(contextNames),
	}
	none := c.Flags().Bool("none", false, "select no context")
	c.RunE = does(func(_ context.Context, args []string) error {
		if *none == (len(args) == 1) {
			return usagef("give either a context's name or --none")
		}
		return a.changeContexts(func(f *contexts.File) (string, error) {
			if f.Current = ""; *none {
				return "cleared", nil
			}
			if f.Current = args[0]; f.Find(f.Current) == nil {
				return "", noContext(f.Current)
			}
			for _, name := range []string{envContext, envServer, envAdmin, envToken, envTLSCA} {
				if os.Getenv(name) != "" {
					a.note("warning: %s is set and overrides the context", name)
				}
			}
			return "selected", nil
		})
	})
	return c
}

func (a *app) contextList() *cobra.Command {
	return &cobra.Command{
		Use:   "list",
		Short: "List contexts",
		Long: `List the saved contexts. JSON output also has the TLS files.

Columns: name, current, server, admin, tls, token_file.`,
		Example: `  mortarmq context list`,
		Args:    names(0),
		RunE: does(func(context.Context, []string) error {
			f, _, err := loadContexts()
			if err != nil {
				return err
			}
			selected := cmp.Or(a.context.name, f.Current)
			if selected != "" && f.Find(selected) == nil {
				a.note("warning: the selected context %q does not exist; choose one with 'mortarmq context use'", selected)
			}
			var rows []contextRow
			for _, c := range f.Contexts {
				rows = append(rows, contextRow{c.Name, c.Name == selected, c.Server, c.Admin,
					c.TLS || c.TLSCA != "" || c.TLSCert != "", c.TokenFile, c.TLSCA, c.TLSCert, c.TLSKey})
			}
			return printRows(a, rows)
		}),
	}
}

func (a *app) contextRemove() *cobra.Command {
	return &cobra.Command{
		Use:   "remove NAME",
		Short: "Remove a context",
		Long: `Remove a context. Its token and TLS files are not deleted.

Columns: result (removed).`,
		Example:           `  mortarmq context remove staging`,
		Args:              names(1),
		ValidArgsFunction: a.completeWith(contextNames),
		RunE: does(func(_ context.Context, args []string) error {
			return a.changeContexts(func(f *contexts.File) (string, error) {
				if f.Find(args[0]) == nil {
					return "", noContext(args[0])
				}
				f.Remove(args[0])
				return "removed", nil
			})
		}),
	}
}
