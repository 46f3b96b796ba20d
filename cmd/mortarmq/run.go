package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/cli"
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
	a := &app{stdin: stdin, stdout: stdout, stderr: stderr, terminal: cli.IsTerminal(stdout)}
	root := a.root()
	root.SetArgs(args)
	root.SetIn(stdin)
	root.SetOut(stdout)
	root.SetErr(stderr)
	cli.InitBuiltins(root)
	cmd, err := root.ExecuteContextC(ctx)
	if err == nil {
		return exitDone
	}
	if f := (*failure)(nil); errors.As(err, &f) {
		if !errors.Is(err, errReaderGone) {
			fmt.Fprintf(stderr, "mortarmq: %s\n", cli.EscapeFor(stderr, errorText(err)))
		}
		return f.code
	}
	fmt.Fprintf(stderr, "mortarmq: %s\n", cli.EscapeFor(stderr, err.Error()))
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
		Args:              cli.KnownCommand,
		RunE:              cli.NeedsCommand,
	}
	root.SetVersionTemplate(versionText())
	root.SetFlagErrorFunc(cli.FlagError)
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
	f.Var(cli.Duration{Value: &a.timeout, Positive: true}, "timeout", "how long to wait for a response")
	root.AddCommand(
		a.backupCommand(), a.topicsCommand(), a.groupsCommand(), a.leaderCommand(), a.brokerCommand(),
		a.pubCommand(), a.subCommand(), a.findCommand(), a.traceCommand(), a.dlqCommand(), a.txCommand(), a.benchCommand(), a.clusterCommand(),
		a.contextCommand(), a.doctorCommand(), a.restoreCommand(), a.dumpCommand(), a.authCommand(), a.hashTokenCommand(), a.versionCommand(),
	)
	return root
}

// Short names for what nearly every command uses.
var (
	names = cli.Names
	group = cli.Group
)

func envOr(name, fallback string) string {
	if v := os.Getenv(name); v != "" {
		return v
	}
	return fallback
}

// does makes a cobra function of f, so that its errors carry their exit code.
func does(f func(ctx context.Context, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		return failed(f(cmd.Context(), args))
	}
}
