package main

import (
	"context"
	"fmt"
	"runtime"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/version"
)

// versionRow is the result of version.
type versionRow struct {
	Version string `json:"version"`
	Commit  string `json:"commit"`
	Go      string `json:"go"`
}

func versionCommand(inv *invocation.Invocation) *cobra.Command {
	c := &cobra.Command{
		Use:   "version",
		Short: "Print the version",
		Long: `Print the version of mortarmq. 'broker status' shows the broker's.

Columns: version, commit, go.`,
		Example: `  mortarmq version --json`,
		Args:    cobra.NoArgs,
	}
	c.RunE = cli.Action(func(context.Context, []string) error {
		return invocation.PrintRow(inv, versionRow{version.Name(), version.Commit(), runtime.Version()})
	})
	return c
}

// versionText is what --version prints.
func versionText() string {
	return fmt.Sprintf("mortarmq %s\ncommit: %s\n%s %s/%s\n",
		version.Name(), version.Commit(), runtime.Version(), runtime.GOOS, runtime.GOARCH)
}
