package httpapi

import (
	"context"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/net/gateway"
	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// maxReceivers is divided among the users; one alone gets half.
	maxReceivers = 512
	// receiverCredit bounds the unacknowledged messages of a receiver.
	receiverCredit = 100
	// sessionIdle is how long an unused producer stays open, and a receiver without requests and receipts in its group.
	sessionIdle = 5 * time.Second
	// maxLease is above the largest lease_ms of a receive.
	maxLease = 2 * time.Hour
)

// receivers has one group member for each token, topic and group that HTTP clients receive from. Requests share it.
type receivers struct {
	gateway *gateway.Gateway
	pool    *gateway.Pool[*gateway.Worker]
	workers gateway.Workers
}

// newGateway returns a gateway for up to limit sessions. what names them in a refusal.
func newGateway(dial gateway.DialFunc, memory *gateway.Memory, limit int, what string) *gateway.Gateway {
	return gateway.New(gateway.Options{
		Dial: dial, Memory: memory, MaxSessions: limit, IdleTimeout: sessionIdle, OpenTimeout: requestTimeout,
		Refuse: func(user string, held, limit int) error { return shareUsedUp(user, held, limit, what) },
	})
}

func newReceivers(opts *Options) *receivers {
	g := newGateway(opts.Dial, opts.Memory, maxReceivers, "receivers (one for each token, topic and group)")
	rs := &receivers{gateway: g, pool: gateway.NewPool[*gateway.Worker](g)}
	rs.pool.InUse, rs.pool.Finish = (*gateway.Worker).HasReceipts, (*gateway.Worker).Close
	rs.workers.Expiry.Error, rs.workers.SendWaits = "not acknowledged within lease_ms", opts.SendWaits
	return rs
}

func keyOf(ctx context.Context, p *GroupPath) gateway.Key {
	who := callerOf(ctx)
	return gateway.Key{User: who.User(), Token: who.LoginKey(), Topic: p.Topic, Group: p.Group}
}

// get returns the request's receiver, which must be released. It replaces one whose membership has ended.
func (rs *receivers) get(
	ctx context.Context, p *GroupPath, join gateway.Opener[*gateway.Worker],
) (*gateway.Session[*gateway.Worker], error) {
	from, key := callerOf(ctx).identity(), keyOf(ctx, p)
	s, err := rs.pool.Get(ctx, from, key, join)
	if err != nil || s.Value.Consumer.Err() == nil {
		return s, err
	}
	s.Release(client.ErrClosed)
	return rs.pool.Get(ctx, from, key, join)
}

func (rs *receivers) join(ctx context.Context, s *gateway.Session[*gateway.Worker]) (*gateway.Worker, error) {
	opts := client.ConsumerOptions{CreditCount: receiverCredit, Proxy: true, MaxProcessing: maxLease}
	k, err := s.Client.NewConsumer(ctx, s.Key.Topic, s.Key.Group, opts)
	if err != nil {
		return nil, err
	}
	return rs.workers.Add(s.Key, s.Account, k), nil
}

// joinExisting is join for a request with receipts. They come from a group that has existed, so a missing one is
// mistyped or deleted, and must not be created.
func (rs *receivers) joinExisting(ctx context.Context, s *gateway.Session[*gateway.Worker]) (*gateway.Worker, error) {
	switch exists, err := s.Client.HasGroup(ctx, s.Key.Topic, s.Key.Group); {
	case err != nil:
		return nil, err
	case !exists:
		return nil, fmt.Errorf("topic %q has no group %q: check the name, or omit ack to create the group: %w",
			s.Key.Topic, s.Key.Group, protocol.CodeUnknownGroup)
	}
	return rs.join(ctx, s)
}
