package link

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"time"

	"github.com/mortarmq/mortarmq/internal/leaderfeed"
	"github.com/mortarmq/mortarmq/internal/netdial"
)

// TLSSource returns the TLS configuration for a new connection. A nil result is the default configuration.
type TLSSource func(context.Context) (*tls.Config, error)

// Config says how a Link connects and retries. It does not change after New.
type Config struct {
	Token                  []byte
	TokenCache             *TokenCache // replaces Token, unless it is nil
	Name                   string      // the client's name, which is sent in IDENTIFY; may be empty
	Logger                 *slog.Logger
	DialTimeout            time.Duration
	Keepalive              time.Duration
	SilenceTimeout         time.Duration // a connection that receives nothing for this long is dead
	TickInterval           time.Duration // the interval of periodic work: one second, or less in tests
	BackoffMin             time.Duration
	BackoffMax             time.Duration
	Dial                   func(ctx context.Context, network, addr string) (net.Conn, error)
	TLS                    TLSSource // nil for plain TCP
	UseSmallBuffers        bool      // connections keep only small buffers; see smallBufferSize
	ShowPlacementsAsTopics bool      // the broker shows its placements of spread topics as plain topics
	ClusterID              [16]byte  // the only cluster id to accept; zero accepts any
	// the client port that an error suggests if an address turns out to be an admin port
	DefaultPort string
	// LocalLeaders, unless nil, is from the node in whose process the client runs. A Link to that node's cluster uses
	// it in place of a watch connection.
	LocalLeaders *leaderfeed.Feed
}

const (
	// The default Keepalive for one address, and for several addresses.
	singleNodeKeepalive = 15 * time.Second
	clusterKeepalive    = 5 * time.Second
	// The default SilenceTimeout is maxMissedKeepalives times Keepalive, but at least minSilenceTimeout.
	maxMissedKeepalives = 3
	minSilenceTimeout   = 5 * time.Second
)

// DefaultConfig returns the defaults that do not depend on the number of nodes. New fills in the others.
func DefaultConfig() Config {
	return Config{
		Logger:       slog.Default(),
		DialTimeout:  5 * time.Second,
		TickInterval: time.Second,
		BackoffMin:   500 * time.Millisecond,
		BackoffMax:   30 * time.Second,
	}
}

func (c *Config) fillDefaults(nodes int) {
	if c.Dial == nil {
		c.Dial = func(ctx context.Context, _, addr string) (net.Conn, error) { return netdial.Dialer{}.Dial(ctx, addr) }
	}
	if c.Keepalive == 0 {
		c.Keepalive = singleNodeKeepalive
		if nodes > 1 { // there is another node to fail over to
			c.Keepalive = clusterKeepalive
		}
	}
	if c.SilenceTimeout == 0 {
		c.SilenceTimeout = max(maxMissedKeepalives*c.Keepalive, minSilenceTimeout)
	}
}
