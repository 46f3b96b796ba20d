package main

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/flagscan"
	"github.com/mortarmq/mortarmq/cmd/internal/logqueue"
	"github.com/mortarmq/mortarmq/cmd/mortarctl/internal/control"
	"github.com/mortarmq/mortarmq/internal/connlimit"
	"github.com/mortarmq/mortarmq/internal/logevent"
)

// campaignPause is the time between a failure and the next campaign.
const campaignPause = time.Second

// maxMonitorConns bounds the connections to --listen. Idle ones are evicted.
const maxMonitorConns = 64

// The two ways to set the controller's log format.
const (
	logFormatFlag     = "log-format"
	logFormatVariable = "MORTARCTL_LOG_FORMAT"
)

// The states that /healthz reports.
const (
	stateNoEtcd  = "waiting for etcd"
	stateStandby = "standby"
	stateElected = "elected"
)

func (a *app) runCommand() *cobra.Command {
	c := &cobra.Command{
		Use:   "run",
		Short: "Run the controller",
		Long: `Run the controller until it is interrupted. Run two or more: etcd elects one, and another takes over
about 5 seconds after it dies. The controller has no data of its own and may be killed at any time.
Publishing and consuming do not depend on it, but retention of spread topics does.

It logs to standard error. It reads token, password and certificate files again whenever it reconnects.

With --listen it serves Prometheus metrics at /metrics, and /healthz, which returns 200 while the
controller is elected or on standby and 503 without etcd. Neither needs a token.`,
		Example: `  mortarctl run --etcd etcd-1,etcd-2,etcd-3 --token-file admin.token --listen 127.0.0.1:7191`,
		Args:    cli.Names(0),
	}
	var listen, logFormat string
	envFlag(c.Flags(), &logFormat, logFormatFlag, logFormatVariable, "log in this `format`: text, the default, or json")
	envFlag(c.Flags(), &listen, "listen", "MORTARCTL_LISTEN", "serve /metrics and /healthz at this `address`; off by default")
	c.RunE = func(cmd *cobra.Command, _ []string) error {
		format, err := logqueue.ParseFormat(cmp.Or(logFormat, "text"))
		if err != nil {
			return fmt.Errorf("--%s or %s: %w", logFormatFlag, logFormatVariable, err)
		}
		return withExitCode(a.runController(cmd.Context(), listen, format))
	}
	return c
}

// logsJSON reports whether cmd is the controller and was asked for a JSON log, even if its flags could not be parsed.
func logsJSON(cmd *cobra.Command, args []string) bool {
	name, ok := flagscan.Last(args, logFormatFlag)
	if !ok {
		name = os.Getenv(logFormatVariable)
	}
	format, _ := logqueue.ParseFormat(name) // an unknown format is reported as text
	return format == logqueue.JSON && cmd.Flags().Lookup(logFormatFlag) != nil
}

// candidate is a running controller, elected or not.
type candidate struct {
	*app
	name    string
	log     *slog.Logger
	monitor *monitor
	// definitions outlasts a campaign, so that shares converge while etcd is away.
	definitions *control.Definitions
}

func (a *app) runController(ctx context.Context, listen string, format logqueue.Format) error {
	host, _ := os.Hostname()       // the name is only for display
	signal.Ignore(syscall.SIGPIPE) // the controller outlives whoever reads its log
	a.logs = logqueue.New(a.stderr)
	a.logs.SetFormat(format)
	c := &candidate{
		app: a, name: fmt.Sprintf("%s/%d", host, os.Getpid()),
		log: a.logs.Logger(slog.LevelInfo), monitor: newMonitor(a.logs.Stats),
	}
	a.useCredentials(c.log)
	if _, err := a.etcd.config(); err != nil {
		return err
	}
	if _, err := a.brokers.options(); err != nil {
		return err
	}
	logqueue.CaptureLibraries(c.log)
	c.definitions = control.NewDefinitions(func(ctx context.Context, g control.Group) (control.DefinitionConn, error) {
		// A new leader holds deliveries back until it is reached, so the pauses are short.
		return c.brokers.dial(ctx, g, client.WithBackoff(100*time.Millisecond, 500*time.Millisecond))
	}, c.log)
	defer c.definitions.Stop()
	if listen != "" {
		l, err := net.Listen("tcp", listen)
		if err != nil {
			return fmt.Errorf("--listen: %w", err)
		}
		server := &http.Server{Handler: c.monitor.handler(), ReadTimeout: 10 * time.Second, WriteTimeout: 10 * time.Second, MaxHeaderBytes: 16 << 10}
		defer server.Close()
		go func() { _ = server.Serve(connlimit.NewListener(l, maxMonitorConns)) }() // it ends with Close
	}
	for {
		err := c.campaign(ctx)
		if ctx.Err() != nil {
			return nil
		}
		c.monitor.campaignFailed()
		c.log.Warn("controller is not in the election; retrying", logevent.ControlEtcdFailed.Attr(), "error", err)
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(campaignPause):
		}
	}
}

// campaign waits for the election and reconciles until that fails.
func (c *candidate) campaign(ctx context.Context) error {
	store, err := c.etcd.open(ctx)
	if err != nil {
		return err
	}
	controller := &control.Controller{Store: store, Log: c.log, Observer: c.monitor, Dial: func(ctx context.Context, g control.Group) (control.Broker, error) {
		return c.brokers.dial(ctx, g)
	}}
	controller.Definitions = c.definitions
	standby := func() {
		c.definitions.Stop() // etcd is back, and the elected controller has the current registry
		c.monitor.setState(stateStandby)
	}
	return store.Campaign(ctx, c.name, standby, func(ctx context.Context) error {
		c.monitor.setState(stateElected)
		c.log.Info("controller elected", logevent.ControlElected.Attr(), "name", c.name)
		return controller.Run(ctx)
	})
}
