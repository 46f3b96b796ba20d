// Command mortarctl is the controller of a MortarMQ deployment with several replica groups, and the command line that gives it its
// requests. It is the only program that talks to etcd.
package main

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/endsignal"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/internal/logqueue"
	"github.com/mortarmq/mortarmq/internal/version"
)

const defaultTimeout = 30 * time.Second

// app is one invocation: its streams and the global flags.
type app struct {
	stdout, stderr io.Writer
	terminal       bool // stdout is a terminal
	// logs takes the place of stderr once the controller runs.
	logs *logqueue.Queue

	etcd    etcdFlags
	brokers brokerFlags
	json    bool
	timeout time.Duration
}

func main() { os.Exit(run(endsignal.Context(), os.Args[1:], os.Stdout, os.Stderr)) }

// run executes one command line and returns the exit code.
func run(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	a := &app{stdout: stdout, stderr: stderr, terminal: cli.IsTerminal(stdout)}
	a.useCredentials(slog.New(slog.NewTextHandler(stderr, &slog.HandlerOptions{Level: slog.LevelWarn})))
	root := a.root()
	root.SetOut(stdout)
	root.SetErr(stderr)
	cli.InitBuiltins(root)
	cmd, err := execute(ctx, root, args)
	if a.logs != nil {
		var fatal strings.Builder
		a.stderr = &fatal
		defer func() { a.logs.Close(fatal.String()) }()
	}
	if err == nil {
		return exit.OK
	}
	switch {
	case logsJSON(cmd, args):
		fmt.Fprint(a.stderr, logqueue.FatalJSON(err))
	case exit.HasCode(err):
		a.note("%v", err)
	default:
		a.note("%v", err)
		fmt.Fprintf(a.stderr, "Run '%s --help' for usage.\n", cmd.CommandPath())
	}
	if exit.HasCode(err) {
		return exit.Code(err)
	}
	return exit.Usage
}

var guard = cli.Guard{
	ReadOnly: []string{"groups list", "status", "topics list"},
	LastWins: []string{"groups add", "groups update", "run", "topics create", "topics extend"},
}

// execute runs the command that args name, and returns it.
func execute(ctx context.Context, root *cobra.Command, args []string) (*cobra.Command, error) {
	if cmd, rest, err := root.Find(args); err == nil {
		if err := guard.Check(cmd, rest); err != nil {
			return cmd, err
		}
	}
	root.SetArgs(args)
	return root.ExecuteContextC(ctx)
}

func (a *app) root() *cobra.Command {
	root := &cobra.Command{
		Use:   "mortarctl",
		Short: "Spread MortarMQ topics over several replica groups",
		Long: `mortarctl spreads topics over several replica groups. 'mortarctl run' is the controller. The other
commands record a request in etcd and wait until the controller has carried it out. A request that
times out stays recorded, and repeating a command is harmless.

Results go to standard output: as a table on a terminal, tab-separated without a header otherwise, or
as JSON with --json. Warnings and errors go to standard error.

The token needs the admin grant on all topics, in every replica group.` + exit.Help(exitMeanings),
		Example: `  export MORTARCTL_ETCD=etcd-1:2379,etcd-2:2379,etcd-3:2379
  mortarctl groups add g1 --server mq-1,mq-2,mq-3
  mortarctl topics create orders --partitions 12`,
		Version:           version.Name(),
		SilenceUsage:      true,
		SilenceErrors:     true,
		PersistentPreRunE: noEmptyFlags,
		Args:              cli.KnownCommand,
		RunE:              cli.NeedsCommand,
	}
	root.SetVersionTemplate("mortarctl {{.Version}}\n")
	root.SetFlagErrorFunc(cli.FlagError)
	f := root.PersistentFlags()
	a.etcd.add(f)
	a.brokers.add(f)
	f.BoolVar(&a.json, "json", false, "print JSON")
	a.timeout = defaultTimeout
	f.Var(cli.Duration{Value: &a.timeout, Positive: true}, "timeout", "how long to wait for the result")
	root.AddCommand(a.runCommand(), a.statusCommand(), a.groupsCommand(), a.topicsCommand())
	return root
}

// noEmptyFlags refuses a flag with an empty value. An unset shell variable must not select the default placement, for example.
func noEmptyFlags(cmd *cobra.Command, _ []string) (err error) {
	cmd.Flags().Visit(func(f *pflag.Flag) {
		if value := f.Value.String(); err == nil && (value == "" || value == "[]") {
			err = fmt.Errorf("--%s is empty: is a shell variable unset?", f.Name)
		}
	})
	return err
}
