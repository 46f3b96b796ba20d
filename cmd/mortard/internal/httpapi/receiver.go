package httpapi

import (
	"context"
	"crypto/rand"
	"errors"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/connlimit"
	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// maxReceivers is divided among the users; one alone gets half.
	maxReceivers = 512
	// receiverCredit bounds the unacknowledged messages of a receiver. Outside a shared group that includes those that no
	// request has taken yet.
	receiverCredit = 100
	// receiverIdle is how long a receiver without requests and leases stays in its group.
	receiverIdle = 5 * time.Second
	// maxLease is above the largest lease_ms of a receive.
	maxLease = 2 * time.Hour
)

var errStopping = errors.New("the broker is stopping")

type receiverKey struct{ user, token, topic, group string }

// receivers holds one group member for each token, topic and group that HTTP clients receive from. Requests share it.
type receivers struct {
	mu     sync.Mutex
	byKey  map[receiverKey]*receiver
	shares connlimit.Shares
	closed bool
}

type receiver struct {
	all *receivers
	key receiverKey

	// Guarded by all.mu.
	users  int // requests in progress
	leases map[string]lease
	idle   *time.Timer

	joining  sync.Mutex
	client   *client.Client
	consumer *client.Consumer
}

type lease struct {
	message *client.Message
	expiry  *time.Timer
}

// acquire returns the receiver of key, which stays until release.
func (rs *receivers) acquire(key receiverKey) (*receiver, error) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	r := rs.byKey[key]
	switch {
	case rs.closed:
		return nil, errStopping
	case r != nil:
	default:
		if held, ok := rs.shares.Acquire(key.user, maxReceivers); !ok {
			return nil, shareUsedUp(key.user, held, maxReceivers, "receivers (one for each token, topic and group)")
		}
		r = &receiver{all: rs, key: key, leases: map[string]lease{}}
		r.idle = time.AfterFunc(receiverIdle, r.expire)
		if rs.byKey == nil {
			rs.byKey = map[receiverKey]*receiver{}
		}
		rs.byKey[key] = r
	}
	r.users++
	return r, nil
}

func (r *receiver) release() {
	r.all.mu.Lock()
	defer r.all.mu.Unlock()
	r.users--
	r.idle.Reset(receiverIdle)
}

// redeem takes the messages of the valid receipts. Their receiver stays until done is called.
func (rs *receivers) redeem(key receiverKey, receipts []string) (messages []*client.Message, done func()) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	r := rs.byKey[key]
	if r == nil {
		return nil, func() {}
	}
	r.users++
	for _, receipt := range receipts {
		if l, ok := r.leases[receipt]; ok {
			l.expiry.Stop()
			delete(r.leases, receipt)
			messages = append(messages, l.message)
		}
	}
	return messages, r.release
}

// lease returns a receipt for m. When it expires the attempt counts as failed, so a message that kills its script ends as a dead letter.
func (r *receiver) lease(m *client.Message, d time.Duration) string {
	receipt := rand.Text()
	r.all.mu.Lock()
	defer r.all.mu.Unlock()
	r.leases[receipt] = lease{m, time.AfterFunc(d, func() {
		expired, done := r.all.redeem(r.key, []string{receipt})
		defer done()
		for _, m := range expired {
			_ = m.Nack(protocol.NackRetryNow) // if the delivery has ended, the broker redelivers it anyway
		}
	})}
	return receipt
}

// join returns the receiver's group member, and creates it if there is none.
func (r *receiver) join(ctx context.Context, dial func(context.Context) (*client.Client, error)) (*client.Consumer, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	r.joining.Lock()
	defer r.joining.Unlock()
	if r.consumer != nil && r.consumer.Err() == nil {
		return r.consumer, nil
	}
	r.leave()
	c, err := dial(ctx)
	if err != nil {
		return nil, err
	}
	k, err := c.NewConsumer(ctx, r.key.topic, r.key.group, client.ConsumerOptions{CreditCount: receiverCredit, Proxy: true, MaxProcessing: maxLease})
	if err != nil {
		_ = c.Close() // always nil
		return nil, err
	}
	r.client, r.consumer = c, k
	return k, nil
}

// leave ends the membership. Messages that no request has taken return to the group without a failed attempt. r.joining is held.
func (r *receiver) leave() {
	if r.consumer == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	_ = r.consumer.Close(ctx) // every ACK that a request reported was confirmed before
	_ = r.client.Close()
	r.client, r.consumer = nil, nil
}

func (r *receiver) stop() {
	r.joining.Lock()
	defer r.joining.Unlock()
	r.leave()
}

func (r *receiver) expire() {
	r.all.mu.Lock()
	unused := r.users == 0 && len(r.leases) == 0 && r.all.byKey[r.key] == r
	if unused {
		delete(r.all.byKey, r.key)
		r.all.shares.Release(r.key.user)
	}
	r.all.mu.Unlock()
	if unused {
		r.stop()
	}
}

func (rs *receivers) close() {
	rs.mu.Lock()
	all := rs.byKey
	rs.byKey, rs.closed = nil, true
	rs.mu.Unlock()
	var stopping sync.WaitGroup
	for _, r := range all {
		stopping.Go(r.stop)
	}
	stopping.Wait()
}
