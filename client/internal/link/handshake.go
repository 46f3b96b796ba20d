package link

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"time"

	"github.com/mortarmq/mortarmq/internal/netdial"
	"github.com/mortarmq/mortarmq/internal/tlsio"
	"github.com/mortarmq/mortarmq/protocol"
)

// Open connects to addr and authenticates within timeout, not counting the lookup of a name. Each connection
// negotiates its own protocol version, because the nodes of a cluster are upgraded one at a time.
func (ln *Link) Open(caller context.Context, addr string, timeout time.Duration) (*Conn, error) {
	if ln.cfg.TokenCache != nil {
		return ln.openWithTokenSource(caller, addr, timeout)
	}
	return ln.open(caller, addr, timeout, ln.cfg.Token)
}

// maxKeyFetchRetries is how many times a login is repeated while the node is fetching the token issuer's new keys. The
// node delays each refusal of a CONNECT by 100 ms.
const maxKeyFetchRetries = 5

func (ln *Link) open(caller context.Context, addr string, timeout time.Duration, token []byte) (*Conn, error) {
	ctx, cancel := netdial.WithTimeout(caller, timeout)
	defer cancel()
	conn, err := ln.connect(ctx, addr, timeout, protocol.WireVersion2, token)
	for i := 0; i < maxKeyFetchRetries && errors.Is(err, protocol.CodeKeysUnavailable); i++ {
		conn, err = ln.connect(ctx, addr, timeout, protocol.WireVersion2, token)
	}
	if errors.Is(err, protocol.CodeUnsupportedVersion) {
		conn, err = ln.connect(ctx, addr, timeout, protocol.WireVersion, token)
	}
	if err == nil {
		// The watch tries addresses that no session needs, so what it finds never moves the Link to another cluster.
		if err = ln.Nodes.admit(conn, !IsWatchDial(ctx)); err == nil {
			ln.leaders.onOpened(conn)
			ln.watch.startIfNeeded()
			return conn, nil
		}
		conn.Close()
	} else {
		ln.Nodes.onUnreachable(addr)
	}
	// The error may match a context error only if the caller's own context has ended.
	lookup, isLookup := errors.AsType[*net.DNSError](err)
	switch {
	case isLookup && (lookup.IsTimeout || ctx.Err() != nil):
		err = &net.DNSError{
			Name: lookup.Name, Err: "no name server has responded", IsTimeout: true,
			UnwrapErr: cmp.Or(caller.Err(), os.ErrDeadlineExceeded),
		}
	case caller.Err() != nil:
		err = caller.Err()
	case ctx.Err() != nil:
		err = fmt.Errorf("no response within %v: %w", timeout.Round(time.Millisecond), os.ErrDeadlineExceeded)
	}
	return nil, &connectError{addr, err}
}

// connect opens one connection with the given protocol version.
func (ln *Link) connect(
	ctx context.Context, addr string, timeout time.Duration, version uint8, token []byte,
) (*Conn, error) {
	cfg := &ln.cfg
	nc, err := cfg.Dial(ctx, "tcp", addr)
	if err == nil && cfg.TLS != nil {
		nc, err = handshakeTLS(ctx, cfg.TLS, nc, addr)
	}
	if err != nil {
		return nil, err
	}
	conn := &Conn{
		netConn: nc, Addr: addr, ReadTimeout: timeout, smallBuffers: cfg.UseSmallBuffers, defaultPort: cfg.DefaultPort,
		tracker: &ln.leaders,
	}
	defer context.AfterFunc(ctx, conn.Close)()
	request := protocol.Connect{Version: version, Token: token}
	if cfg.ShowPlacementsAsTopics && version == protocol.WireVersion2 {
		request.Flags = protocol.ConnectFlagRoutes
	}
	sentAt := time.Now()
	result, err := conn.RoundTrip(protocol.OpConnect, request.AppendFrame(nil))
	conn.connectRoundTrip = time.Since(sentAt)
	// A version 1 server that ignores the version, such as an application's mock, sends an empty result.
	conn.IsProtocolV2 = version == protocol.WireVersion2 && len(result) > 0
	if conn.IsProtocolV2 && err == nil {
		err = conn.BrokerInfo.Decode(result)
	}
	if err == nil && cfg.TokenCache != nil && conn.BrokerInfo.Features.Has(protocol.FeatureReauth) {
		err = conn.announceRenewal()
	}
	if frames := introductionFrames(cfg, conn.BrokerInfo.Features); err == nil && len(frames) > 0 {
		_, err = nc.Write(frames)
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	conn.ReadTimeout = cfg.SilenceTimeout
	return conn, nil
}

// introductionFrames returns the frames that follow CONNECT, which announce the client's name and its support for added
// partitions.
func introductionFrames(cfg *Config, offered protocol.Features) (frames []byte) {
	if cfg.Name != "" && offered.Has(protocol.FeatureIdentify) {
		frames = (&protocol.Identify{Name: cfg.Name}).AppendFrame(frames)
	}
	if offered.Has(protocol.FeatureGrowth) {
		// This empty query tells the broker that the client can handle added partitions. The next reader of the
		// connection skips the response, as it does for a PING.
		frames = new(protocol.PartitionsQuery).AppendFrame(frames)
	}
	return frames
}

// handshakeTLS performs the TLS handshake, and closes nc if that fails.
func handshakeTLS(ctx context.Context, source TLSSource, nc net.Conn, addr string) (net.Conn, error) {
	c, err := source(ctx)
	if err != nil {
		_ = nc.Close()
		// Not wrapped, so that it cannot be mistaken for the end of the caller's context.
		return nil, errors.New("TLS source: " + err.Error())
	}
	if c == nil {
		c = new(tls.Config)
	}
	if c.ServerName == "" {
		host, _, err := net.SplitHostPort(addr)
		if err != nil {
			host = addr
		}
		c = c.Clone()
		c.ServerName = host
	}
	conn, err := tlsio.Client(ctx, nc, c)
	if err == nil {
		return conn, nil
	}
	_ = nc.Close()
	var other tls.RecordHeaderError
	if errors.As(err, &other) {
		return nil, fmt.Errorf("%w: %w", ErrNoTLS, err)
	}
	return nil, fmt.Errorf("TLS: %w", err)
}
