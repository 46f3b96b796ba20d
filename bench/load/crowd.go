package load

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/errgroup"

	"github.com/mortarmq/mortarmq/client"
)

// Crowd is many consumers of one topic. Each has a client of its own, and reads the topic from its start.
type Crowd struct {
	Consumers int
	// ReadRate, unless 0, limits the bytes per second that each connection takes from its socket.
	ReadRate int
}

// dialFunc opens a client's connections.
type dialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

// crowdMember is an adapter whose consumers can form a Crowd.
type crowdMember interface {
	// joinCrowd consumes until ctx ends. It calls started, perhaps repeatedly, once the broker can send it messages.
	joinCrowd(ctx context.Context, t Topic, number int, dial dialFunc, started func()) error
}

// RunCrowd runs the consumers until ctx ends or one fails. It adds each that has started to the counter.
func (l Library) RunCrowd(ctx context.Context, t Topic, c Crowd, started *atomic.Uint64) error {
	member, ok := l.adapter.(crowdMember)
	if !ok {
		return errors.New("this client cannot run a crowd of consumers")
	}
	all, ctx := errgroup.WithContext(ctx)
	starting := make(chan struct{}, connecting)
	for i := range c.Consumers {
		select {
		case starting <- struct{}{}:
		case <-ctx.Done():
			return errors.Join(all.Wait(), ctx.Err())
		}
		all.Go(func() error {
			return member.joinCrowd(ctx, t, i, c.dial, sync.OnceFunc(func() {
				started.Add(1)
				<-starting
			}))
		})
	}
	return all.Wait()
}

func (c Crowd) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, addr)
	if err != nil || c.ReadRate == 0 {
		return conn, err
	}
	return slowConn{conn, c.ReadRate}, nil
}

// slowConn reads at a limited rate, as over a slow link, so what it has not read yet stays with the broker.
type slowConn struct {
	net.Conn
	bytesPerSecond int
}

func (c slowConn) Read(p []byte) (int, error) {
	const readsPerSecond = 10
	n, err := c.Conn.Read(p[:min(len(p), c.bytesPerSecond/readsPerSecond)])
	time.Sleep(time.Duration(n) * time.Second / time.Duration(c.bytesPerSecond))
	return n, err
}

// joinCrowd makes the consumer the only member of a group, with the credit of a backlog's reader.
func (g goClient) joinCrowd(ctx context.Context, t Topic, number int, dial dialFunc, started func()) error {
	c, err := client.Dial(ctx, g.Addr, client.WithDialer(dial), client.WithLogger(nil))
	if err != nil {
		return err
	}
	defer c.Close()
	k, err := c.NewConsumer(ctx, t.Name, fmt.Sprint(t.Name, "-crowd-", number), client.ConsumerOptions{
		CreditCount: drainCreditCount, CreditBytes: drainCreditBytes, OnAssign: func(uint16) { started() },
	})
	if err != nil {
		return err
	}
	return k.Run(ctx, func(context.Context, *client.Message) error { return nil })
}

// fetchHook is called when franz-go has sent a Fetch request.
type fetchHook func()

func (h fetchHook) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, err error) {
	if kmsg.Key(key) == kmsg.Fetch && err == nil {
		h()
	}
}

// joinCrowd reads without a group. The sizes and the wait are the defaults of Kafka's Java client.
func (f franz) joinCrowd(ctx context.Context, t Topic, _ int, dial dialFunc, started func()) error {
	c, err := f.dial(kgo.ConsumeTopics(t.Name), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.FetchMaxBytes(50<<20), kgo.FetchMaxPartitionBytes(1<<20), kgo.FetchMaxWait(500*time.Millisecond),
		kgo.RequestTimeoutOverhead(5*time.Minute), kgo.Dialer(dial), kgo.WithHooks(fetchHook(started)))
	if err != nil {
		return err
	}
	defer c.Close()
	for ctx.Err() == nil {
		if err := c.PollFetches(ctx).Err(); err != nil && ctx.Err() == nil {
			return err
		}
	}
	return nil
}
