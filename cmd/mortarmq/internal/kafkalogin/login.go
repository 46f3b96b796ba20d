// Package kafkalogin connects commands to a broker over Kafka's protocol, with TLS and SASL.
package kafkalogin

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/credfile"
)

const (
	saslPlain    = "plain"
	saslScram256 = "scram-sha-256"
	saslScram512 = "scram-sha-512"
)

// Login is what it takes to connect to one cluster.
type Login struct {
	side, flag, addrs string
	// advice names the flags to check if the connection fails.
	advice          string
	tls             *credfile.ClientTLS // nil if TLS is off
	mechanism, user string
	password        func() string // returns the current one; nil if Kafka needs no login
	// checkAddr, if set, refuses the addresses that must not get the password.
	checkAddr func(addr string) error
}

// ForListener returns the login to MortarMQ's Kafka listener, at the addresses from a flag. It uses the token and the
// TLS settings that all commands share.
func ForListener(inv *invocation.Invocation, flag, addrs, user string) (l Login, err error) {
	l = Login{
		side: "MortarMQ", flag: flag, addrs: addrs, user: user, checkAddr: inv.CheckListenerHost,
		advice: "that " + flag + " is the Kafka listener, and --tls-ca and --token-file",
	}
	l.password, l.tls, err = inv.ListenerLogin()
	if err == nil && l.password() != "" {
		l.mechanism = saslPlain
	}
	return l, err
}

// Side returns the name of the cluster in messages.
func (l Login) Side() string { return l.side }

// Connect returns a client with further options, once a broker has accepted the login. An error has an exit code unless
// ctx has ended.
func (l Login) Connect(ctx context.Context, timeout time.Duration, opts ...kgo.Opt) (*kgo.Client, error) {
	c, err := l.connect(ctx, timeout, opts)
	switch {
	case err == nil || exit.HasCode(err) || ctx.Err() != nil:
		return c, err
	case IsRefusal(err):
		return nil, exit.Refusedf("%s refused the login: %w", l.side, err)
	}
	return nil, exit.Unreachablef("cannot reach %s at %s: %w; check %s", l.side, l.addrs, err, l.advice)
}

// IsRefusal reports whether a broker has responded with an error that repeating the request cannot help.
func IsRefusal(err error) bool {
	refusal, fromBroker := errors.AsType[*kerr.Error](err)
	return fromBroker && !refusal.Retriable
}

func (l Login) connect(ctx context.Context, timeout time.Duration, extra []kgo.Opt) (*kgo.Client, error) {
	opts := []kgo.Opt{
		kgo.SeedBrokers(strings.Split(strings.ReplaceAll(l.addrs, " ", ""), ",")...), kgo.Dialer(l.dialer(timeout)),
		kgo.DisableClientMetrics(), kgo.MetadataMinAge(100 * time.Millisecond),
		kgo.RequestTimeoutOverhead(min(max(timeout, time.Second), 15*time.Minute)), // the range that kgo accepts
	}
	if l.mechanism != "" {
		opts = append(opts, kgo.SASL(l.sasl()))
	}
	client, err := kgo.NewClient(append(opts, extra...)...)
	if err != nil {
		return nil, exit.Usagef("%s: %w", l.flag, err)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err := client.Ping(ctx); err != nil {
		client.Close()
		return nil, err
	}
	return client, nil
}

// sasl returns a mechanism that gets the current password for each login.
func (l Login) sasl() sasl.Mechanism {
	scramAuth := func(context.Context) (scram.Auth, error) {
		return scram.Auth{User: l.user, Pass: l.password()}, nil
	}
	switch l.mechanism {
	case saslScram256:
		return scram.Sha256(scramAuth)
	case saslScram512:
		return scram.Sha512(scramAuth)
	}
	return plain.Plain(func(context.Context) (plain.Auth, error) {
		return plain.Auth{User: l.user, Pass: l.password()}, nil
	})
}

func (l Login) dialer(timeout time.Duration) func(context.Context, string, string) (net.Conn, error) {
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
