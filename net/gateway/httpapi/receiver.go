package httpapi

import (
	"context"
	"errors"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/net/gateway"
)

const (
	// maxReceivers is divided among the users; one alone gets half.
	maxReceivers = 512
	// receiverCredit bounds the unacknowledged messages of a receiver.
	receiverCredit = 100
	// receiverIdle is how long a receiver without requests and receipts stays in its group.
	receiverIdle = 5 * time.Second
	// maxLease is above the largest lease_ms of a receive.
	maxLease = 2 * time.Hour
)

// receivers has one group member for each token, topic and group that HTTP clients receive from. Requests share it.
type receivers struct {
	gateway  *gateway.Gateway
	pool     *gateway.Pool[receiver]
	counters gateway.ReceiptCounters
}

type receiver struct {
	key      gateway.Key
	consumer *client.Consumer
	receipts *gateway.Receipts[*client.Message]
}

func newReceivers(dial gateway.DialFunc, memory *gateway.Memory) *receivers {
	g := gateway.New(gateway.Options{
		Dial: dial, Memory: memory, MaxSessions: maxReceivers, IdleTimeout: receiverIdle, OpenTimeout: requestTimeout,
		Refuse: func(user string, held, limit int) error {
			return shareUsedUp(user, held, limit, "receivers (one for each token, topic and group)")
		},
	})
	pool := gateway.NewPool[receiver](g)
	pool.InUse, pool.Finish = func(r receiver) bool { return r.receipts.Len() > 0 }, receiver.leave
	return &receivers{gateway: g, pool: pool}
}

func keyOf(ctx context.Context, p *GroupPath) gateway.Key {
	who := callerOf(ctx)
	return gateway.Key{User: who.User(), Token: who.LoginKey(), Topic: p.Topic, Group: p.Group}
}

// get returns the request's receiver, which must be released. It replaces one whose membership has ended.
func (rs *receivers) get(ctx context.Context, p *GroupPath) (*gateway.Session[receiver], error) {
	if err := needToken(ctx); err != nil {
		return nil, err
	}
	who, key := callerOf(ctx), keyOf(ctx, p)
	from := gateway.Caller{
		User: key.User, Token: who.token, Remote: who.remote, Name: who.userAgent, TokenSource: who.TokenSource(),
	}
	s, err := rs.pool.Get(ctx, from, key, rs.join)
	if err != nil || s.Value.consumer.Err() == nil {
		return s, err
	}
	s.Release(client.ErrClosed)
	return rs.pool.Get(ctx, from, key, rs.join)
}

func (rs *receivers) join(ctx context.Context, s *gateway.Session[receiver]) (receiver, error) {
	opts := client.ConsumerOptions{CreditCount: receiverCredit, Proxy: true, MaxProcessing: maxLease}
	k, err := s.Client.NewConsumer(ctx, s.Key.Topic, s.Key.Group, opts)
	expired := client.NackOptions{Error: "not acknowledged within lease_ms"}
	return receiver{s.Key, k, gateway.NewReceipts[*client.Message]("", expired, s.Account, &rs.counters)}, err
}

// Topic lets the pool charge the session for its partitions.
func (r receiver) Topic() client.Topic { return r.consumer.Topic() }

// leave ends the membership. Unacknowledged messages return to the group without a failed attempt, except for those
// whose leases outlast a node that stops.
func (r receiver) leave(cause error) {
	if errors.Is(cause, gateway.ErrStopping) {
		gateway.Detach(r.receipts, r.key)
	}
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	_ = r.consumer.Close(ctx) // every ACK that a request reported was confirmed before
	r.receipts.Close()
}
