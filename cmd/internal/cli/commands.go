// Package cli holds what the command lines mortarmq and mortarctl share: argument checks, flag errors and tables.
package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// InitBuiltins adds cobra's help and completion commands to root and makes them refuse unknown arguments. Set root's output first.
func InitBuiltins(root *cobra.Command) {
	root.InitDefaultCompletionCmd()
	if c, _, err := root.Find([]string{"completion"}); err == nil {
		c.Args, c.RunE = KnownCommand, NeedsCommand
	}
	root.InitDefaultHelpCmd()
	if help, _, err := root.Find([]string{"help"}); err == nil {
		help.RunE = helpFor
	}
}

// Names wants exactly n arguments, none of them empty: that is a variable of the shell that was not set.
func Names(n int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if err := countArgs(cmd, args, n); err != nil {
			return err
		}
		if len(args) > n {
			return fmt.Errorf("unexpected argument %q; usage: %s", args[n], cmd.UseLine())
		}
		if i := slices.Index(args, ""); i >= 0 {
			return fmt.Errorf("argument %d of %s is empty: is a shell variable unset?", i+1, cmd.UseLine())
		}
		return nil
	}
}

// AtLeastOne wants a name, and takes what follows.
func AtLeastOne(cmd *cobra.Command, args []string) error {
	if err := countArgs(cmd, args, 1); err != nil {
		return err
	}
	return Names(1)(cmd, args[:1])
}

func countArgs(cmd *cobra.Command, args []string, least int) error {
	if len(args) >= least {
		return nil
	}
	missing := strings.Fields(strings.TrimPrefix(cmd.Use, cmd.Name()))
	return fmt.Errorf("%s is missing: %s", strings.ReplaceAll(missing[min(len(args), len(missing)-1)], "...", ""), cmd.UseLine())
}

// NeedsCommand is what a command does that only has commands below it.
func NeedsCommand(cmd *cobra.Command, _ []string) error {
	var names []string
	for _, c := range cmd.Commands() {
		if c.IsAvailableCommand() {
			names = append(names, c.Name())
		}
	}
	return fmt.Errorf("a command is required: %s", strings.Join(names, ", "))
}

// KnownCommand refuses what is no command below cmd, with those that may have been meant.
func KnownCommand(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	cmd.SuggestionsMinimumDistance = 2
	if near := cmd.SuggestionsFor(args[0]); len(near) > 0 {
		return fmt.Errorf("unknown command %q for %q (did you mean %s?)", args[0], cmd.CommandPath(), strings.Join(near, " or "))
	}
	return fmt.Errorf("unknown command %q for %q", args[0], cmd.CommandPath())
}

// helpFor is the command help: cobra's own takes what it doesn't know for nothing.
func helpFor(help *cobra.Command, args []string) error {
	cmd, rest, err := help.Root().Find(args)
	if err == nil {
		err = KnownCommand(cmd, rest)
	}
	if err != nil {
		return err
	}
	cmd.InitDefaultHelpFlag()
	return cmd.Help()
}

// Group returns a command that only holds others.
func Group(use, short string, commands ...*cobra.Command) *cobra.Command {
	c := &cobra.Command{Use: use, Short: short, Args: KnownCommand, RunE: NeedsCommand}
	c.AddCommand(commands...)
	return c
}
