package provision

import (
	"cmp"
	"context"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
)

// hostRow is a line of cluster init.
type hostRow struct {
	Host      string `json:"host"`
	Directory string `json:"directory"`
	Expires   string `json:"expires"`
}

// InitCommand returns the command cluster init.
func InitCommand(inv *invocation.Invocation) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "init --hosts A,B,C --out DIR",
		Short: "Write the files for a cluster with TLS and users",
		Long: `Write everything that three nodes need for TLS on every port and for users. No host is contacted, and
the directory must be new or empty. It gets:

  HOST/             that host's configuration, certificate, key and peer secret
  users.json        the users, for every host
  admin.token       the token of the user admin, who has every grant
  prometheus.token  the token of the user prometheus, who may only monitor
  contexts.json     connection settings for 'mortarmq context import'
  ca.crt            the CA that clients must trust, valid for ten years
  ca.key            the CA's key, which only --renew and --add need; keep it off the hosts

--renew replaces HOST/node.crt for every host, or for those in --hosts. A certificate keeps its names
and its key. A host without a node.key gets a new one.

--add writes the hosts of a further cluster into the same directory, for spread topics. It shares the CA
and the users, and gets its own peer secret and NAME.contexts.json.

Columns: host, directory, expires.`,
		Example: `  mortarmq cluster init --hosts mq0.example,mq1.example,mq2.example --out prod --kafka
  mortarmq cluster init --renew --out prod
  mortarmq cluster init --add --name prod2 --hosts mq3.example,mq4.example,mq5.example --out prod --kafka`,
		Args: cli.Names(0),
	}
	c, f := &cluster{validFor: 365 * day}, cmd.Flags()
	f.StringSliceVar(&c.hosts, "hosts", nil, "the `names` or IP addresses by which clients and nodes reach the hosts")
	f.StringVar(&c.dir, "out", "", "the `directory` to write to")
	f.StringVar(&c.name, "name", "", "the context's `name` (default: that of the directory)")
	f.StringSliceVar(&c.extraNames, "extra-names", nil,
		"further `names` or IP addresses for every certificate, such as a load balancer's")
	f.BoolVar(&c.webSocket, "websocket", true,
		"serve JavaScript clients on port "+webSocketPort+"; --websocket=false turns that off")
	f.BoolVar(&c.kafka, "kafka", false, "serve Kafka clients on port "+kafkaPort)
	f.BoolVar(&c.rocketMQ, "rocketmq", false, "serve RocketMQ clients on port "+rocketMQPort)
	f.StringVar(&c.configDir, "config-dir", "/etc/mortarmq", "the `directory` that holds these files on the hosts")
	f.StringVar(&c.dataDir, "data-dir", "/var/lib/mortarmq", "the data `directory` on the hosts")
	f.Var(cli.Duration{Value: &c.validFor, Positive: true}, "valid-for", "the lifetime of the hosts' certificates")
	renew := f.Bool("renew", false, "issue new certificates from the directory's CA")
	add := f.Bool("add", false, "add a further cluster with the directory's CA and users; needs --name")
	cmd.RunE = cli.Action(func(context.Context, []string) error {
		switch err := c.checkFlags(f, *renew); {
		case err != nil:
			return err
		case *renew:
			return runRenew(inv, c)
		case *add:
			return runAdd(inv, c)
		default:
			return runInit(inv, c)
		}
	})
	return cmd
}

func (c *cluster) checkFlags(f *pflag.FlagSet, renew bool) error {
	for _, name := range []string{"add", "name", "websocket", "kafka", "rocketmq", "config-dir", "data-dir"} {
		if renew && f.Changed(name) {
			return exit.Usagef("--renew changes only certificates, so it cannot be used with --%s", name)
		}
	}
	switch {
	case c.dir == "":
		return exit.Usagef("--out is required")
	case c.validFor < time.Minute || c.validFor > caLifetime:
		return exit.Usagef("--valid-for must be between 1m and %dd", caLifetime/day)
	}
	return cmp.Or(noEmptyLists(f), normalizeHosts("hosts", c.hosts), normalizeHosts("extra-names", c.extraNames))
}

// noEmptyLists refuses a list flag that was given without entries, since leaving it out often means "all".
func noEmptyLists(flags *pflag.FlagSet) (err error) {
	flags.Visit(func(f *pflag.Flag) {
		if list, ok := f.Value.(pflag.SliceValue); ok && len(list.GetSlice()) == 0 {
			err = exit.Usagef("--%s is empty: is a shell variable unset?", f.Name)
		}
	})
	return err
}

func runInit(inv *invocation.Invocation, c *cluster) error {
	dir, err := filepath.Abs(c.dir)
	if err != nil {
		return err
	}
	c.name = cmp.Or(c.name, filepath.Base(dir))
	expires, err := c.create(time.Now())
	if err != nil {
		return err
	}
	c.noteNextSteps(inv, contextsFile)
	return c.printHosts(inv, expires)
}

func runAdd(inv *invocation.Invocation, c *cluster) error {
	if c.name == "" {
		return exit.Usagef("--add needs --name, the name of the further cluster's context")
	}
	now := time.Now()
	expires, err := c.add(now)
	if err != nil {
		return err
	}
	c.warnIfShortened(inv, expires.Sub(now))
	c.noteNextSteps(inv, c.addedContextsFile())
	return c.printHosts(inv, expires)
}

func (c *cluster) noteNextSteps(inv *invocation.Invocation, toImport string) {
	inv.Note("copy the files in each host's directory, and %s, to %s on that host",
		filepath.Join(c.dir, usersFile), c.configDir)
	inv.Note("in that directory, run: chown mortarmq: %s %s %s %s %s %s",
		configFile, usersFile, secretFile, nodeKeyFile, nodeCertFile, caFile)
	inv.Note("start the brokers, and pass %s to 'mortarmq context import --use'", filepath.Join(c.dir, toImport))
}

func runRenew(inv *invocation.Invocation, c *cluster) error {
	now := time.Now()
	expires, err := c.renew(now)
	if err != nil {
		return err
	}
	c.warnIfShortened(inv, expires.Sub(now))
	inv.Note("copy each host's %s to it, and its %s if that is new; brokers need no restart", nodeCertFile, nodeKeyFile)
	return c.printHosts(inv, expires)
}

func (c *cluster) warnIfShortened(inv *invocation.Invocation, lifetime time.Duration) {
	if lifetime < c.validFor {
		inv.Note("warning: the certificates expire early, with their CA; see docs/reference/security.md#replace-the-ca")
	}
}

func (c *cluster) printHosts(inv *invocation.Invocation, expires time.Time) error {
	var rows []hostRow
	for _, host := range c.hosts {
		rows = append(rows, hostRow{host, filepath.Join(c.dir, host), expires.UTC().Format(time.RFC3339)})
	}
	return invocation.PrintRows(inv, rows)
}
