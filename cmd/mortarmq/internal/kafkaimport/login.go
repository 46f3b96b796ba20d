package kafkaimport

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/credfile"
	"github.com/mortarmq/mortarmq/internal/importwire"
	"github.com/mortarmq/mortarmq/internal/textio"
)

const (
	envPassword = "MORTAR_FROM_PASSWORD"
	clientID    = importwire.ClientID

	saslPlain    = "plain"
	saslScram256 = "scram-sha-256"
	saslScram512 = "scram-sha-512"
)

// login is what it takes to connect to one side.
type login struct {
	side, flag, addrs string
	// advice names the flags to check if the connection fails.
	advice          string
	tls             *credfile.ClientTLS // nil if TLS is off
	mechanism, user string
	password        func() textio.Secret // returns the current one; nil if Kafka needs no login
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

func (s *sourceFlags) login(log *slog.Logger) (l login, err error) {
	l = login{
		side: "Kafka", flag: "--from", addrs: s.addrs, advice: "--from, --from-tls and --from-sasl",
		mechanism: strings.ToLower(s.mechanism), user: s.user,
	}
	l.tls, err = s.openTLS(log)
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
	l.password, err = s.openPassword(log)
	if err == nil && (s.user == "" || len(l.password().Raw) == 0) {
		err = exit.Usagef("--from-sasl needs --from-user, and a password in --from-password-file or %s", envPassword)
	}
	return l, err
}

func (s *sourceFlags) openPassword(log *slog.Logger) (func() textio.Secret, error) {
	if s.passwordFile == "" {
		return func() textio.Secret { return textio.ParseSecret([]byte(os.Getenv(envPassword))) }, nil
	}
	file, err := credfile.OpenSecret(credfile.Source{Name: "--from-password-file", Path: s.passwordFile}, nil, log)
	if err != nil {
		return nil, exit.Usagef("%w", err)
	}
	return file.Current, nil
}

// openTLS returns nil if TLS is off.
func (s *sourceFlags) openTLS(log *slog.Logger) (*credfile.ClientTLS, error) {
	if !s.tls && s.ca == "" && s.cert == "" && s.key == "" {
		return nil, nil
	}
	files, err := credfile.OpenClientTLS(
		credfile.Source{Name: "--from-tls-ca", Path: s.ca},
		credfile.Source{Name: "--from-tls-cert", Path: s.cert},
		credfile.Source{Name: "--from-tls-key", Path: s.key}, log)
	if err != nil {
		return nil, exit.Usagef("%w", err)
	}
	return files, nil
}

// targetLogin uses the token and the TLS settings that all commands share.
func targetLogin(inv *invocation.Invocation, addrs string) (l login, err error) {
	l = login{
		side: "MortarMQ", flag: "--to", addrs: addrs, user: clientID, checkAddr: inv.CheckListenerHost,
		advice: "that --to is the Kafka listener, and --tls-ca and --token-file",
	}
	l.password, l.tls, err = inv.ListenerLogin()
	if err == nil && len(l.password().Raw) > 0 {
		l.mechanism = saslPlain
	}
	return l, err
}

// A passwordForm says which reading of a password file is sent.
type passwordForm func(textio.Secret) string

func asSaved(password textio.Secret) string { return strings.TrimRight(string(password.Raw), "\r\n") }
func asText(password textio.Secret) string  { return password.Text }

// connect first sends the password as it was saved, and then without what an editor may have added.
func (l login) connect(ctx context.Context, timeout time.Duration) (*cluster, error) {
	c, err := l.connectWith(ctx, timeout, asSaved)
	if errors.Is(err, kerr.SaslAuthenticationFailed) && l.password != nil {
		if password := l.password(); password.Text != "" && password.Text != asSaved(password) {
			c, err = l.connectWith(ctx, timeout, asText)
		}
	}
	switch {
	case err == nil || exit.HasCode(err) || ctx.Err() != nil:
		return c, err
	case isPermanent(err):
		return nil, exit.Refusedf("%s refused the login: %w", l.side, err)
	}
	return nil, exit.Unreachablef("cannot reach %s at %s: %w; check %s", l.side, l.addrs, err, l.advice)
}

func (l login) connectWith(ctx context.Context, timeout time.Duration, form passwordForm) (*cluster, error) {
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
	if l.mechanism != "" {
		opts = append(opts, kgo.SASL(l.sasl(form)))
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

// sasl returns a mechanism that gets the current password for each login.
func (l login) sasl(form passwordForm) sasl.Mechanism {
	scramAuth := func(context.Context) (scram.Auth, error) {
		return scram.Auth{User: l.user, Pass: form(l.password())}, nil
	}
	switch l.mechanism {
	case saslScram256:
		return scram.Sha256(scramAuth)
	case saslScram512:
		return scram.Sha512(scramAuth)
	}
	return plain.Plain(func(context.Context) (plain.Auth, error) {
		return plain.Auth{User: l.user, Pass: form(l.password())}, nil
	})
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
		return (&tls.Dialer{NetDialer: tcp, Config: l.tls.Config()}).DialContext(ctx, network, addr)
	}
}
