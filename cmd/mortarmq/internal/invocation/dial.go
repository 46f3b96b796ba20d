package invocation

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/internal/credfile"
	"github.com/mortarmq/mortarmq/protocol"
)

// maxDialTimeout bounds one attempt to connect. A shorter --timeout replaces it.
const maxDialTimeout = 5 * time.Second

// RequestContext bounds one request.
func (inv *Invocation) RequestContext(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, inv.Timeout)
}

// Dial connects to the broker.
func (inv *Invocation) Dial(ctx context.Context) (*client.Client, error) {
	if err := inv.useContext(); err != nil {
		return nil, err
	}
	for addr := range strings.SplitSeq(inv.Server, ",") {
		if _, err := client.CompleteAddr(strings.TrimSpace(addr), client.DefaultPort); err != nil {
			return nil, exit.Usagef("--server: %w", err)
		}
	}
	token, err := inv.readToken()
	if err != nil {
		return nil, err
	}
	ctx, cancel := inv.RequestContext(ctx)
	defer cancel()
	opts := []client.Option{client.WithLogger(inv.Logger()),
		client.WithDialTimeout(min(inv.Timeout, maxDialTimeout)), client.WithReadPreference(inv.readFrom.value)}
	opts = append(opts, client.WithDialer(inv.dialTCP))
	if inv.clientName != "" {
		opts = append(opts, client.WithName(inv.clientName))
	}
	if files, err := inv.tlsFiles(); err != nil {
		return nil, err
	} else if files != nil {
		opts = append(opts, client.WithTLSSource(func(context.Context) (*tls.Config, error) {
			return files.Config(), nil
		}))
	}
	return inv.dialWithToken(ctx, token, opts)
}

// Request calls do with a connected client. Connecting and do share one --timeout.
func (inv *Invocation) Request(ctx context.Context, do func(ctx context.Context, c *client.Client) error) error {
	ctx, cancel := inv.RequestContext(ctx)
	defer cancel()
	c, err := inv.Dial(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	return do(ctx, c)
}

// withToken has the client read a regular file again whenever it needs a token, so that another program can renew it.
func (inv *Invocation) withToken(token string) client.Option {
	if !isRegularFile(inv.tokenFile) || token == "" {
		return client.WithToken(token)
	}
	return client.Internal.WithFileTokens(inv.tokenFile, func() string {
		current, _ := inv.readToken() // only the first call can fail
		return current
	})
}

// isRegularFile is false for a pipe. A client must not promise the broker to renew a token that came from one.
func isRegularFile(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().IsRegular()
}

// dialWithToken connects, and explains a refused login if the token file is the likely cause.
func (inv *Invocation) dialWithToken(ctx context.Context, token string, opts []client.Option) (*client.Client, error) {
	c, err := client.Dial(ctx, inv.Server, append(opts, inv.withToken(token))...)
	if errors.Is(err, protocol.CodeAuthFailed) && inv.tokenFile != "" {
		if empty := inv.checkNotEmpty(token); empty != nil {
			err = fmt.Errorf("%w (%s)", empty, protocol.CodeAuthFailed.Name())
		} else if untidy := credfile.OneLine(token); untidy != nil {
			err = fmt.Errorf("%w; %s %w", err, inv.tokenFile, untidy)
		}
	}
	return c, inv.BrokerError(err)
}
