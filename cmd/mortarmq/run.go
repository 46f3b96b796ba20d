package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/version"
)

// app is one invocation: its streams and the global flags.
type app struct {
	stdin          io.Reader
	stdout, stderr io.Writer
	terminal       bool // stdout is a terminal

	line      sync.Mutex // of stderr
	lineShown bool       // a progress line stands there

	server, admin    string
	token, tokenFile string
	tls              tlsFlags
	context          contextChoice
	readFrom         readFromFlag // of the commands that have it
	json             bool
	timeout          time.Duration
	global           *pflag.FlagSet // of all commands
	lostMajority     sync.Once      // it is said once
}

// Defaults of the global flags, and the variables that replace them.
const (
	defaultServer    = "127.0.0.1:" + client.DefaultPort
	defaultAdminPort = "7190"
	defaultTimeout   = 10 * time.Second

	envServer = "MORTAR_SERVER"
	envAdmin  = "MORTAR_ADMIN"
	envToken  = "MORTAR_TOKEN"
	envTLSCA  = "MORTAR_TLS_CA"
)

// run executes one command line and returns the exit code. It ends early, in an orderly way, when ctx does.
func run(ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	a := &app{stdin: stdin, stdout: stdout, stderr: stderr, terminal: isTerminal(stdout)}
	root := a.root()
	root.SetArgs(args)
	root.SetIn(stdin)
	root.SetOut(stdout)
	root.SetErr(stderr)
	root.InitDefaultCompletionCmd() // which takes the output as it is now
	if c, _, err := root.Find([]string{"completion"}); err == nil {
		c.Args, c.RunE = knownCommand, needsCommand // it would print its help for a shell that it doesn't know
	}
	root.InitDefaultHelpCmd()
	if help, _, err := root.Find([]string{"help"}); err == nil {
		help.RunE = helpFor
	}
	cmd, err := root.ExecuteContextC(ctx)
	if err == nil {
		return exitDone
	}
	if f := (*failure)(nil); errors.As(err, &f) {
		if !errors.Is(err, errReaderGone) {
			fmt.Fprintf(stderr, "mortarmq: %s\n", errorText(err))
		}
		return f.code
	}
	fmt.Fprintf(stderr, "mortarmq: %v\n", err)
	// Everything that did not come out of a command is about the command line.
	fmt.Fprintf(stderr, "Run '%s --help' for usage.\n", cmd.CommandPath())
	return exitUsage
}

func (a *app) root() *cobra.Command {
	root := &cobra.Command{
		Use:   "mortarmq",
		Short: "Command-line client for the MortarMQ message broker",
		Long: `mortarmq publishes and consumes messages, manages topics and consumer groups, and reports broker status.

Results go to standard output: as a table on a terminal, tab-separated without a header otherwise, or
as JSON with --json. Warnings and errors go to standard error.

Messages and changes use the client port (--server); status queries use the admin port (--admin).
For a cluster, list all nodes in both. Set --admin if ports are forwarded or remapped: the default,
the client port plus 2, may then belong to another broker.

Flag values:

  duration   500ms, 90s, 36h, 7d, 1d12h, 2w (a day is 24 hours)
  size       1048576, 64MiB (powers of 1024), 1.5GB (powers of 1000)
  time       2026-01-31T12:00:00Z; an age such as 90m; 2026-01-31 or '2026-01-31 12:00' in local time

Token files (up to 1 MiB) and PEM files (up to 16 MiB) may be UTF-8 or UTF-16. If a token is refused as
saved, it is tried again without byte order mark, surrounding white space and # comment lines.` + exitCodeHelp(),
		Example: `  mortarmq topics create orders
  mortarmq pub orders 'first order'
  mortarmq sub orders --group billing --exit-empty`,
		Version:       version.Name(),
		SilenceUsage:  true,
		SilenceErrors: true,

		PersistentPreRunE: noEmptyFlags,
		Args:              knownCommand,
		RunE:              needsCommand,
	}
	root.SetVersionTemplate(versionText())
	root.SetFlagErrorFunc(flagError)
	f := root.PersistentFlags()
	a.global = f
	f.StringVar(&a.server, "server", envOr(envServer, defaultServer), "broker `address` as host[:port], comma-separated for a cluster (env "+envServer+")")
	f.StringVar(&a.admin, "admin", os.Getenv(envAdmin), "admin `address` as host[:port], comma-separated for a cluster (env "+envAdmin+"; default: the --server port plus 2, usually "+defaultAdminPort+")")
	f.StringVar(&a.token, "token", "", "authentication token; prefer --token-file, which other users cannot see (env "+envToken+")")
	f.StringVar(&a.tokenFile, "token-file", "", "read the token from this `file`")
	a.tls.add(f)
	f.StringVar(&a.context.name, "context", os.Getenv(envContext), "use the connection settings saved under this `name` (env "+envContext+")")
	a.completeFlag(root, "context", contextNames)
	f.BoolVar(&a.json, "json", false, "print JSON")
	a.timeout = defaultTimeout
	f.Var(durationFlag{value: &a.timeout, positive: true}, "timeout", "how long to wait for a response")
	root.AddCommand(
		a.backupCommand(), a.topicsCommand(), a.groupsCommand(), a.leaderCommand(), a.brokerCommand(),
		a.pubCommand(), a.subCommand(), a.findCommand(), a.traceCommand(), a.dlqCommand(), a.txCommand(), a.benchCommand(), a.clusterCommand(),
		a.contextCommand(), a.doctorCommand(), a.restoreCommand(), a.dumpCommand(), a.authCommand(), a.hashTokenCommand(), a.versionCommand(),
	)
	return root
}

// names wants exactly n arguments, none of them empty: that is a variable of the shell that was not set.
func names(n int) cobra.PositionalArgs {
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

// atLeastOne wants a name, and takes what follows.
func atLeastOne(cmd *cobra.Command, args []string) error {
	if err := countArgs(cmd, args, 1); err != nil {
		return err
	}
	return names(1)(cmd, args[:1])
}

func countArgs(cmd *cobra.Command, args []string, least int) error {
	if len(args) >= least {
		return nil
	}
	missing := strings.Fields(strings.TrimPrefix(cmd.Use, cmd.Name()))
	return fmt.Errorf("%s is missing: %s", strings.ReplaceAll(missing[min(len(args), len(missing)-1)], "...", ""), cmd.UseLine())
}

func envOr(name, fallback string) string {
	if v := os.Getenv(name); v != "" {
		return v
	}
	return fallback
}

// needsCommand is what a command does that only has commands below it.
func needsCommand(cmd *cobra.Command, _ []string) error {
	var names []string
	for _, c := range cmd.Commands() {
		if c.IsAvailableCommand() {
			names = append(names, c.Name())
		}
	}
	return fmt.Errorf("a command is required: %s", strings.Join(names, ", "))
}

// knownCommand refuses what is no command below cmd, with those that may have been meant.
func knownCommand(cmd *cobra.Command, args []string) error {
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
		err = knownCommand(cmd, rest)
	}
	if err != nil {
		return err
	}
	cmd.InitDefaultHelpFlag()
	return cmd.Help()
}

// group returns a command that only holds others.
func group(use, short string, commands ...*cobra.Command) *cobra.Command {
	c := &cobra.Command{Use: use, Short: short, Args: knownCommand, RunE: needsCommand}
	c.AddCommand(commands...)
	return c
}

// does makes a cobra function of f, so that its errors carry their exit code.
func does(f func(ctx context.Context, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		return failed(f(cmd.Context(), args))
	}
}
