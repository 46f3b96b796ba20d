package kafkaimport

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/textio"
)

const (
	envPassword = "MORTAR_FROM_PASSWORD"
	clientID    = "mortarmq-import"

	saslPlain    = "plain"
	saslScram256 = "scram-sha-256"
	saslScram512 = "scram-sha-512"
)

// login is what it takes to connect to one side.
type login struct {
	side, flag, addrs string
	// advice names the flags to check if the connection fails.
	advice          string
	tls             *tls.Config
	mechanism, user string
	password        textio.Secret
	// checkAddr, if set, refuses the addresses that must not get the password.
	checkAddr func(addr string) error
}

// sourceFlags describe the connection to Kafka.
type sourceFlags struct {
	addrs                         string
	tls                           bool
	ca, cert, key                 string
	mechanism, user, passwordFile string
}

func (s *sourceFlags) add(c *cobra.Command) {
	f := c.Flags()
	f.StringVar(&s.addrs, "from", "", "Kafka's bootstrap `addresses` as host:port, comma-separated")
	f.BoolVar(&s.tls, "from-tls", false, "connect to Kafka with TLS")
	f.StringVar(&s.ca, "from-tls-ca", "", "use TLS for Kafka and trust the CAs in this PEM `file`")
	f.StringVar(&s.cert, "from-tls-cert", "", "use TLS for Kafka and present the certificate in this PEM `file`")
	f.StringVar(&s.key, "from-tls-key", "", "PEM `file` with the private key for --from-tls-cert")
	f.StringVar(&s.mechanism, "from-sasl", "",
		"log in to Kafka with this `mechanism`: plain, scram-sha-256 or scram-sha-512")
	f.StringVar(&s.user, "from-user", "", "the user `name` for --from-sasl")
	f.StringVar(&s.passwordFile, "from-password-file", "",
		"read the password for --from-sasl from this `file` (or set "+envPassword+")")
	cli.CompleteFlag(c, "from-sasl", cli.Choices(saslPlain, saslScram256, saslScram512))
	_ = c.MarkFlagRequired("from") // it fails only for an unknown flag
}

func (s *sourceFlags) login() (l login, err error) {
	l = login{
		side: "Kafka", flag: "--from", addrs: s.addrs, advice: "--from, --from-tls and --from-sasl",
		mechanism: strings.ToLower(s.mechanism), user: s.user,
	}
	l.tls, err = s.tlsConfig()
	if err != nil {
		return l, err
	}
	switch l.mechanism {
	case saslPlain, saslScram256, saslScram512:
	case "":
		if s.user != "" || s.passwordFile != "" {
			return l, exit.Usagef("--from-user and --from-password-file need --from-sasl")
		}
		return l, nil
	default:
		return l, exit.Usagef("--from-sasl is %q: use plain, scram-sha-256 or scram-sha-512", s.mechanism)
	}
	l.password = textio.ParseSecret([]byte(os.Getenv(envPassword)))
	if s.passwordFile != "" {
		l.password, err = textio.ReadSecret(s.passwordFile)
		if err != nil {
			return l, exit.Usagef("--from-password-file: %w", err)
		}
	}
	if s.user == "" || len(l.password.Raw) == 0 {
		return l, exit.Usagef("--from-sasl needs --from-user, and a password in --from-password-file or %s",
			envPassword)
	}
	return l, nil
}

func (s *sourceFlags) tlsConfig() (*tls.Config, error) {
	if !s.tls && s.ca == "" && s.cert == "" && s.key == "" {
		return nil, nil
	}
	config := new(tls.Config)
	if s.ca != "" {
		text, err := textio.ReadFile(s.ca)
		if err != nil {
			return nil, exit.Usagef("--from-tls-ca: %w", err)
		}
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM(text) {
			return nil, exit.Usagef("--from-tls-ca: no PEM certificate found in %s", s.ca)
		}
	}
	if (s.cert == "") != (s.key == "") {
		return nil, exit.Usagef("--from-tls-cert and --from-tls-key must be used together")
	}
	if s.cert != "" {
		pair, err := textio.LoadKeyPair(s.cert, s.key)
		if err != nil {
			return nil, exit.Usagef("--from-tls-cert, --from-tls-key: %w", err)
		}
		config.Certificates = []tls.Certificate{pair}
	}
	return config, nil
}

// targetLogin uses the token and the TLS settings that all commands share.
func targetLogin(inv *invocation.Invocation, addrs string) (l login, err error) {
	l = login{
		side: "MortarMQ", flag: "--to", addrs: addrs, user: clientID, checkAddr: inv.CheckListenerHost,
		advice: "that --to is the Kafka listener, and --tls-ca and --token-file",
	}
	l.password, l.tls, err = inv.ListenerLogin()
	if len(l.password.Raw) > 0 {
		l.mechanism = saslPlain
	}
	return l, err
}

// connect first sends the password as it was saved, and then without what an editor may have added.
func (l login) connect(ctx context.Context, timeout time.Duration) (*cluster, error) {
	saved := strings.TrimRight(string(l.password.Raw), "\r\n")
	c, err := l.connectWith(ctx, timeout, saved)
	if errors.Is(err, kerr.SaslAuthenticationFailed) && cmp.Or(l.password.Text, saved) != saved {
		c, err = l.connectWith(ctx, timeout, l.password.Text)
	}
	switch {
	case err == nil || exit.HasCode(err) || ctx.Err() != nil:
		return c, err
	case isPermanent(err):
		return nil, exit.Refusedf("%s refused the login: %w", l.side, err)
	}
	return nil, exit.Unreachablef("cannot reach %s at %s: %w; check %s", l.side, l.addrs, err, l.advice)
}

func (l login) connectWith(ctx context.Context, timeout time.Duration, password string) (*cluster, error) {
	// Later versions of these requests identify topics only by id, and a cluster with ZooKeeper may have no ids.
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(int16(kmsg.Fetch), 12)
	versions.SetMaxKeyVersion(int16(kmsg.Produce), 12)
	versions.SetMaxKeyVersion(int16(kmsg.OffsetCommit), 9)
	versions.SetMaxKeyVersion(int16(kmsg.OffsetFetch), 9)
	opts := []kgo.Opt{
		kgo.SeedBrokers(strings.Split(strings.ReplaceAll(l.addrs, " ", ""), ",")...), kgo.ClientID(clientID),
		kgo.MaxVersions(versions), kgo.DisableClientMetrics(), kgo.MetadataMinAge(100 * time.Millisecond),
		kgo.RequestTimeoutOverhead(min(max(timeout, time.Second), 15*time.Minute)), // the range that kgo accepts
		kgo.RequestRetries(2), kgo.Dialer(l.dialer(timeout)),
	}
	switch l.mechanism {
	case saslPlain:
		opts = append(opts, kgo.SASL(plain.Auth{User: l.user, Pass: password}.AsMechanism()))
	case saslScram256:
		opts = append(opts, kgo.SASL(scram.Auth{User: l.user, Pass: password}.AsSha256Mechanism()))
	case saslScram512:
		opts = append(opts, kgo.SASL(scram.Auth{User: l.user, Pass: password}.AsSha512Mechanism()))
	}
	client, err := kgo.NewClient(opts...)
	if err != nil {
		return nil, exit.Usagef("%s: %w", l.flag, err)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err := client.Ping(ctx); err != nil {
		client.Close()
		return nil, err
	}
	return &cluster{name: l.side, client: client}, nil
}

func (l login) dialer(timeout time.Duration) func(context.Context, string, string) (net.Conn, error) {
	tcp := &net.Dialer{Timeout: timeout}
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		if l.checkAddr != nil {
			if err := l.checkAddr(addr); err != nil {
				return nil, err
			}
		}
		if l.tls == nil {
			return tcp.DialContext(ctx, network, addr)
		}
		return (&tls.Dialer{NetDialer: tcp, Config: l.tls}).DialContext(ctx, network, addr)
	}
}
