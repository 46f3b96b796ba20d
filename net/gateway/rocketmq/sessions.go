package rocketmq

import (
	"context"
	"errors"
	"time"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/net/gateway"
)

const (
	// maxSessions bounds the sessions of a node. One user gets half.
	maxSessions = 4096
	// sessionIdle is how long an unused session stays open. It outlasts the 30 s between a client's route queries.
	sessionIdle = 45 * time.Second
	openTimeout = 15 * time.Second
	redialPause = 100 * time.Millisecond
)

// newGateway returns a gateway that dials until a node accepts or refuses the token.
func newGateway(dial gateway.DialFunc, memory *gateway.Memory) *gateway.Gateway {
	return gateway.New(gateway.Options{
		Memory: memory, MaxSessions: maxSessions, IdleTimeout: sessionIdle, OpenTimeout: openTimeout,
		Dial: func(ctx context.Context, token, remote string, opts ...client.Option) (*client.Client, error) {
			for {
				c, err := dial(ctx, token, remote, opts...)
				if err == nil || errors.Is(err, client.ErrAuthFailed) || errors.Is(err, client.ErrBackpressure) ||
					ctxtime.Sleep(ctx, redialPause) != nil {
					return c, err
				}
			}
		},
		Refuse: func(user string, held, limit int) error {
			return refuse(pb.Code_TOO_MANY_REQUESTS, "user %q has %d producers and consumers, which is its share "+
				"of this node's %d: use fewer, or another node", user, held, limit)
		},
	})
}

func (c *caller) identity() gateway.Caller {
	return gateway.Caller{
		User: c.User(), Token: c.token, Remote: c.conn.remote, Name: c.clientID, TokenSource: c.TokenSource(),
	}
}

// lookUp calls f with the Client that the caller's lookups share.
func lookUp(ctx context.Context, lookups *gateway.Pool[struct{}], who *caller, f func(*client.Client) error) error {
	s, err := lookups.Get(ctx, who.identity(), gateway.Key{Token: who.LoginKey()},
		func(context.Context, *gateway.Session[struct{}]) (struct{}, error) { return struct{}{}, nil })
	if err != nil {
		return err
	}
	defer s.Release(nil) // a Client survives every refusal
	return f(s.Client)
}
