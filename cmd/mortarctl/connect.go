package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"os"
	"strings"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarctl/internal/control"
	"github.com/mortarmq/mortarmq/cmd/mortarctl/internal/control/etcdstore"
	"github.com/mortarmq/mortarmq/internal/textio"
)

const defaultEtcdPort = "2379"

// envFlag defines a flag that defaults to an environment variable.
func envFlag(f *pflag.FlagSet, value *string, name, env, usage string) {
	f.StringVar(value, name, os.Getenv(env), usage+" (env "+env+")")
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

// config reads the files. It returns nil if TLS is off.
func (t tlsFlags) config() (*tls.Config, error) {
	if !t.on && t.ca == "" && t.cert == "" && t.key == "" {
		return nil, nil
	}
	c := new(tls.Config)
	if t.ca != "" {
		text, err := textio.ReadFile(t.ca)
		if err != nil {
			return nil, exit.Usagef("--%s-ca: %w", t.name, err)
		}
		c.RootCAs = x509.NewCertPool()
		if !c.RootCAs.AppendCertsFromPEM(text) {
			return nil, exit.Usagef("--%s-ca: no PEM certificate found in %s", t.name, t.ca)
		}
	}
	if (t.cert == "") != (t.key == "") {
		return nil, exit.Usagef("--%[1]s-cert and --%[1]s-key must be used together", t.name)
	}
	if t.cert != "" {
		pair, err := textio.LoadKeyPair(t.cert, t.key)
		if err != nil {
			return nil, exit.Usagef("--%[1]s-cert, --%[1]s-key: %[2]w", t.name, err)
		}
		c.Certificates = []tls.Certificate{pair}
	}
	return c, nil
}

// readSecret returns the one line of a flag's file or, without a file, the value of a variable. Secrets are never flags, which other
// users can see.
func readSecret(flag, file, env string) (string, error) {
	if file == "" {
		return strings.TrimRight(os.Getenv(env), "\r\n"), nil // a Kubernetes secret made from a file keeps its line ending
	}
	secret, err := textio.ReadSecret(file)
	if err != nil {
		return "", exit.Usagef("--%s: %w", flag, err)
	}
	if secret.Text == "" {
		return "", exit.Usagef("--%s: %s must have one line of text", flag, file)
	}
	return secret.Text, nil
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
}

func (e *etcdFlags) add(f *pflag.FlagSet) {
	envFlag(f, &e.endpoints, "etcd", "MORTARCTL_ETCD", "etcd's `address` as host[:port] or URL, comma-separated for a cluster")
	envFlag(f, &e.prefix, "etcd-prefix", "MORTARCTL_ETCD_PREFIX", "`prefix` of this deployment's keys, by default /mortarmq/")
	envFlag(f, &e.user, "etcd-user", "MORTARCTL_ETCD_USER", "authenticate to etcd under this `name`")
	f.StringVar(&e.passwordFile, "etcd-password-file", "", "read the password of --etcd-user from this `file` instead of MORTARCTL_ETCD_PASSWORD")
	e.tls.add(f, "etcd-tls", "MORTARCTL_ETCD_TLS", "etcd")
}

func (e *etcdFlags) config() (c etcdstore.Config, err error) {
	if e.endpoints == "" {
		return c, exit.Usagef("etcd's address is missing: give it with --etcd or MORTARCTL_ETCD")
	}
	secure := e.tls
	secure.on = secure.on || strings.Contains(e.endpoints, "https://")
	c.TLS, err = secure.config()
	if err != nil {
		return c, err
	}
	if c.TLS != nil && strings.Contains(e.endpoints, "http://") {
		return c, exit.Usagef("--etcd has an http:// address although TLS is on: use https://, or omit the scheme")
	}
	c.Endpoints, err = splitAddrs("etcd", strings.NewReplacer("https://", "", "http://", "").Replace(e.endpoints), defaultEtcdPort)
	if err != nil {
		return c, err
	}
	c.Password, err = readSecret("etcd-password-file", e.passwordFile, "MORTARCTL_ETCD_PASSWORD")
	if err != nil {
		return c, err
	}
	if (e.user == "") != (c.Password == "") {
		return c, exit.Usagef("--etcd-user and a password (--etcd-password-file or MORTARCTL_ETCD_PASSWORD) must be used together")
	}
	c.User, c.Prefix = e.user, cmp.Or(e.prefix, "/mortarmq/")
	return c, nil
}

// open connects to etcd. Each call reads the credentials again.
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
}

func (b *brokerFlags) add(f *pflag.FlagSet) {
	f.StringVar(&b.tokenFile, "token-file", "", "read the brokers' token from this `file` instead of MORTAR_TOKEN")
	b.tls.add(f, "tls", "MORTAR_TLS", "the brokers")
}

func (b *brokerFlags) options() ([]client.Option, error) {
	token, err := readSecret("token-file", b.tokenFile, "MORTAR_TOKEN")
	if err != nil {
		return nil, err
	}
	opts := []client.Option{client.WithToken(token)}
	if info, err := os.Stat(b.tokenFile); err == nil && info.Mode().IsRegular() && token != "" {
		opts = append(opts, client.WithTokenSource(func(context.Context) (string, error) {
			return readSecret("token-file", b.tokenFile, "MORTAR_TOKEN")
		}))
	}
	secure, err := b.tls.config()
	if secure != nil {
		opts = append(opts, client.WithTLS(secure))
	}
	return opts, err
}

// dial connects to a replica group. Each call reads the credentials again.
func (b *brokerFlags) dial(ctx context.Context, g control.Group, more ...client.Option) (control.Conn, error) {
	opts, err := b.options()
	if err != nil {
		return control.Conn{}, err
	}
	return control.Dial(ctx, g, append(opts, more...)...)
}
