package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/textio"
	"github.com/mortarmq/mortarmq/protocol"
)

// requestContext bounds one request.
func (a *app) requestContext(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, a.timeout)
}

// dial connects to the broker.
func (a *app) dial(ctx context.Context) (*client.Client, error) {
	if err := a.useContext(); err != nil {
		return nil, err
	}
	for addr := range strings.SplitSeq(a.server, ",") {
		if _, err := client.CompleteAddr(strings.TrimSpace(addr), client.DefaultPort); err != nil {
			return nil, usagef("--server: %w", err)
		}
	}
	token, err := a.readToken()
	if err != nil {
		return nil, err
	}
	logger := slog.New(slog.NewTextHandler(errorLines{a}, &slog.HandlerOptions{Level: slog.LevelWarn, ReplaceAttr: withoutTime}))
	ctx, cancel := a.requestContext(ctx)
	defer cancel()
	opts := []client.Option{client.WithLogger(logger), client.WithDialTimeout(min(a.timeout, 5*time.Second)), client.WithReadPreference(a.readFrom.value)}
	opts = append(opts, client.WithDialer(a.dialTCP))
	if secure, err := a.tls.config(); err != nil {
		return nil, err
	} else if secure != nil {
		opts = append(opts, client.WithTLS(secure))
	}
	return a.dialWithToken(ctx, token, opts)
}

// request calls do with a connected client and what is left of the time that one request has.
func (a *app) request(ctx context.Context, do func(ctx context.Context, c *client.Client) error) error {
	ctx, cancel := a.requestContext(ctx)
	defer cancel()
	c, err := a.dial(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	return do(ctx, c)
}

func withoutTime(groups []string, attr slog.Attr) slog.Attr {
	if len(groups) == 0 && attr.Key == slog.TimeKey {
		return slog.Attr{}
	}
	return attr
}

// readToken returns the token from the flag, the file or the environment, in this order.
func (a *app) readToken() (textio.Secret, error) {
	switch {
	case a.token != "" && a.tokenFile != "":
		return textio.Secret{}, usagef("--token and --token-file cannot be used together")
	case a.tokenFile == "":
		return textio.ParseSecret([]byte(cmp.Or(a.token, os.Getenv(envToken)))), nil
	}
	token, err := textio.ReadSecret(a.tokenFile)
	if err != nil {
		return token, usagef("--token-file: %w", err)
	}
	if token.Raw = bytes.TrimRight(token.Raw, "\r\n"); len(token.Raw) > maxTokenLen {
		return token, usagef("--token-file: %s has %d bytes; the limit for a token is %d", a.tokenFile, len(token.Raw), maxTokenLen)
	}
	return token, nil
}

// dialWithToken first sends the token as it was saved, because the broker may hold the digest of exactly those bytes. If that is
// refused, it sends the token without what an editor added.
func (a *app) dialWithToken(ctx context.Context, token textio.Secret, opts []client.Option) (*client.Client, error) {
	c, err := client.Dial(ctx, a.server, append(opts, client.WithToken(string(token.Raw)))...)
	if errors.Is(err, protocol.CodeAuthFailed) && token.Text != "" && token.Text != string(token.Raw) {
		c, err = client.Dial(ctx, a.server, append(opts, client.WithToken(token.Text))...)
	}
	switch {
	case !errors.Is(err, protocol.CodeAuthFailed):
	case len(token.Raw) == 0 && a.tokenFile != "":
		err = fmt.Errorf("%w; %s is empty", err, a.tokenFile)
	case token.Quirks != "":
		err = fmt.Errorf("%w; %s has %s: it should be one line of UTF-8 with only the token", err, cmp.Or(a.tokenFile, "the value given"), token.Quirks)
	}
	return c, a.brokerError(err)
}
