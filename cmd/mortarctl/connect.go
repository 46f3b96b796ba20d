package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarctl/internal/control"
	"github.com/mortarmq/mortarmq/cmd/mortarctl/internal/control/etcdstore"
	"github.com/mortarmq/mortarmq/internal/credfile"
)

const defaultEtcdPort = "2379"

// envFlag defines a flag that defaults to an environment variable.
func envFlag(f *pflag.FlagSet, value *string, name, env, usage string) {
	f.StringVar(value, name, os.Getenv(env), usage+" (env "+env+")")
}

// useCredentials has the credential files opened at their first use, and their reloads reported to log. They stay open,
// so that a file which is unusable for a while does not prevent a reconnect.
func (a *app) useCredentials(log *slog.Logger) {
	a.etcd.config = sync.OnceValues(func() (etcdstore.Config, error) { return a.etcd.load(log) })
	a.brokers.options = sync.OnceValues(func() ([]client.Option, error) { return a.brokers.load(log) })
}

// tlsFlags say how to speak TLS with etcd or with the brokers.
type tlsFlags struct {
	name          string // of the flag that turns TLS on; the others start with it
	on            bool
	ca, cert, key string
}

func (t *tlsFlags) add(f *pflag.FlagSet, name, env, peer string) {
	t.name = name
	f.BoolVar(&t.on, name, false, "connect to "+peer+" with TLS")
	envFlag(f, &t.ca, name+"-ca", env+"_CA", "use TLS to "+peer+" and trust the CAs in this PEM `file` instead of the system's")
	f.StringVar(&t.cert, name+"-cert", "", "use TLS to "+peer+" and present the client certificate in this PEM `file`")
	f.StringVar(&t.key, name+"-key", "", "PEM `file` with the private key for --"+name+"-cert")
}

// open reads the files. It returns nil if TLS is off.
func (t tlsFlags) open(log *slog.Logger) (*credfile.ClientTLS, error) {
	if !t.on && t.ca == "" && t.cert == "" && t.key == "" {
		return nil, nil
	}
	files, err := credfile.OpenClientTLS(
		credfile.Source{Name: "--" + t.name + "-ca", Path: t.ca},
		credfile.Source{Name: "--" + t.name + "-cert", Path: t.cert},
		credfile.Source{Name: "--" + t.name + "-key", Path: t.key}, log)
	if err != nil {
		return nil, exit.Usagef("%w", err)
	}
	return files, nil
}

// openSecret returns a function for the current line of a flag's file or, without a file, the value of a variable.
// Secrets are never flags, which other users can see.
func openSecret(flag, path, env string, log *slog.Logger) (func() string, error) {
	if path == "" {
		// A Kubernetes secret made from a file keeps its line ending.
		return func() string { return strings.TrimRight(os.Getenv(env), "\r\n") }, nil
	}
	file, err := credfile.OpenSecret(credfile.Source{Name: "--" + flag, Path: path}, credfile.OneLine, log)
	if err != nil {
		return nil, exit.Usagef("%w", err)
	}
	return file.Current, nil
}

// splitAddrs parses a comma-separated list of host[:port].
func splitAddrs(flag, list, defaultPort string) ([]string, error) {
	var addrs []string
	for addr := range strings.SplitSeq(list, ",") {
		addr, err := client.CompleteAddr(strings.TrimSpace(addr), defaultPort)
		if err != nil {
			return nil, exit.Usagef("--%s: %w", flag, err)
		}
		addrs = append(addrs, addr)
	}
	return addrs, nil
}

// etcdFlags say how to reach etcd.
type etcdFlags struct {
	endpoints, prefix  string
	user, passwordFile string
	tls                tlsFlags
	// config returns the result of load. See app.useCredentials.
	config func() (etcdstore.Config, error)
}

func (e *etcdFlags) add(f *pflag.FlagSet) {
	envFlag(f, &e.endpoints, "etcd", "MORTARCTL_ETCD", "etcd's `address` as host[:port] or URL, comma-separated for a cluster")
	envFlag(f, &e.prefix, "etcd-prefix", "MORTARCTL_ETCD_PREFIX", "`prefix` of this deployment's keys, by default /mortarmq/")
	envFlag(f, &e.user, "etcd-user", "MORTARCTL_ETCD_USER", "authenticate to etcd under this `name`")
	f.StringVar(&e.passwordFile, "etcd-password-file", "", "read the password of --etcd-user from this `file` instead of MORTARCTL_ETCD_PASSWORD")
	e.tls.add(f, "etcd-tls", "MORTARCTL_ETCD_TLS", "etcd")
}

func (e *etcdFlags) load(log *slog.Logger) (c etcdstore.Config, err error) {
	if e.endpoints == "" {
		return c, exit.Usagef("etcd's address is missing: give it with --etcd or MORTARCTL_ETCD")
	}
	secure := e.tls
	secure.on = secure.on || strings.Contains(e.endpoints, "https://")
	files, err := secure.open(log)
	if err != nil {
		return c, err
	}
	if files != nil {
		c.TLS = files.Config
	}
	if c.TLS != nil && strings.Contains(e.endpoints, "http://") {
		return c, exit.Usagef("--etcd has an http:// address although TLS is on: use https://, or omit the scheme")
	}
	c.Endpoints, err = splitAddrs("etcd", strings.NewReplacer("https://", "", "http://", "").Replace(e.endpoints), defaultEtcdPort)
	if err != nil {
		return c, err
	}
	c.Password, err = openSecret("etcd-password-file", e.passwordFile, "MORTARCTL_ETCD_PASSWORD", log)
	if err != nil {
		return c, err
	}
	if (e.user == "") != (c.Password() == "") {
		return c, exit.Usagef("--etcd-user and a password (--etcd-password-file or MORTARCTL_ETCD_PASSWORD) must be used together")
	}
	c.User, c.Prefix = e.user, cmp.Or(e.prefix, "/mortarmq/")
	return c, nil
}

// open connects to etcd.
func (e *etcdFlags) open(ctx context.Context) (*etcdstore.Store, error) {
	c, err := e.config()
	if err != nil {
		return nil, err
	}
	return etcdstore.Open(ctx, c)
}

// brokerFlags say how to authenticate to the replica groups.
type brokerFlags struct {
	tokenFile string
	tls       tlsFlags
	// options returns the result of load. See app.useCredentials.
	options func() ([]client.Option, error)
}

func (b *brokerFlags) add(f *pflag.FlagSet) {
	f.StringVar(&b.tokenFile, "token-file", "", "read the brokers' token from this `file` instead of MORTAR_TOKEN")
	b.tls.add(f, "tls", "MORTAR_TLS", "the brokers")
}

func (b *brokerFlags) load(log *slog.Logger) ([]client.Option, error) {
	token, err := openSecret("token-file", b.tokenFile, "MORTAR_TOKEN", log)
	if err != nil {
		return nil, err
	}
	opts := []client.Option{client.WithToken(token())}
	if info, err := os.Stat(b.tokenFile); err == nil && info.Mode().IsRegular() {
		opts = append(opts, client.Internal.WithFileTokens(b.tokenFile, token))
	}
	files, err := b.tls.open(log)
	if files != nil {
		opts = append(opts, client.WithTLSSource(func(context.Context) (*tls.Config, error) {
			return files.Config(), nil
		}))
	}
	return opts, err
}

// dial connects to a replica group.
func (b *brokerFlags) dial(ctx context.Context, g control.Group, more ...client.Option) (control.Conn, error) {
	opts, err := b.options()
	if err != nil {
		return control.Conn{}, err
	}
	return control.Dial(ctx, g, slices.Concat(opts, more)...)
}
