package rocketmq

import (
	"context"
	"slices"
	"sync"
	"time"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/connlimit"
	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/net/gateway"
)

const (
	// maxCheckedTopics bounds the pairs of token and topic whose checks a node carries. One user gets half.
	maxCheckedTopics = 2048
	// relistenPause is how often a TxProducer that has ended, or could not be opened, is replaced.
	relistenPause = 3 * time.Second
)

// checks carries the broker's questions about pending transactions to producers' Telemetry streams. It listens for a
// topic's checks only while a producer of that topic has a stream. Otherwise it would take them from other nodes.
type checks struct {
	gateway   *gateway.Gateway
	listeners *gateway.Pool[*client.TxProducer]
	shares    connlimit.Shares

	mu       sync.Mutex
	byTopic  map[gateway.Key]*rotation    // by token and topic
	byClient map[gateway.Key]*checkStream // by token and client id; the newest
}

// checkStream is a producer's Telemetry stream.
type checkStream struct {
	who      *caller
	done     <-chan struct{}
	commands chan *pb.TelemetryCommand
	topics   map[string]bool // guarded by checks.mu
}

// rotation is the streams that take turns with a topic's checks, because a producer without a checker ignores them.
type rotation struct {
	streams []*checkStream
	stop    context.CancelCauseFunc
}

func newChecks(g *gateway.Gateway) *checks {
	return &checks{
		gateway: g, listeners: gateway.NewPool[*client.TxProducer](g),
		byTopic: map[gateway.Key]*rotation{}, byClient: map[gateway.Key]*checkStream{},
	}
}

func clientKey(who *caller) gateway.Key {
	return gateway.Key{Token: who.LoginKey(), ClientID: who.clientID}
}

// join returns a stream without topics. It must be passed to leave.
func (k *checks) join(who *caller, done <-chan struct{}) *checkStream {
	s := &checkStream{who: who, done: done, commands: make(chan *pb.TelemetryCommand), topics: map[string]bool{}}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.byClient[clientKey(who)] = s
	return s
}

func (k *checks) leave(s *checkStream) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if key := clientKey(s.who); k.byClient[key] == s {
		delete(k.byClient, key)
	}
	for topic := range s.topics {
		key := gateway.Key{Token: s.who.LoginKey(), Topic: topic}
		r := k.byTopic[key]
		r.streams = slices.DeleteFunc(r.streams, func(other *checkStream) bool { return other == s })
		if len(r.streams) == 0 {
			r.stop(nil)
			delete(k.byTopic, key)
		}
	}
}

// addTopic has a stream take part in the checks of a topic.
func (k *checks) addTopic(s *checkStream, topic string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.add(s, topic)
}

// addTopicOfClient is addTopic for the caller's stream, if it has one on this node.
func (k *checks) addTopicOfClient(who *caller, topic string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if s := k.byClient[clientKey(who)]; s != nil {
		k.add(s, topic)
	}
}

func (k *checks) add(s *checkStream, topic string) {
	if s.topics[topic] {
		return
	}
	key, who := gateway.Key{Token: s.who.LoginKey(), Topic: topic}, s.who
	r := k.byTopic[key]
	if r == nil {
		if _, ok := k.shares.Acquire(who.User(), maxCheckedTopics); !ok {
			return // the next Settings or transaction tries again
		}
		stop, err := k.gateway.Go(func(ctx context.Context) {
			defer k.shares.Release(who.User())
			k.listen(ctx, who, key)
		})
		if err != nil {
			return // the listener has stopped
		}
		r = &rotation{stop: stop}
		k.byTopic[key] = r
	}
	s.topics[topic], r.streams = true, append(r.streams, s)
}

// listen keeps a TxProducer with a checker open until ctx ends.
func (k *checks) listen(ctx context.Context, who *caller, key gateway.Key) {
	open := func(ctx context.Context, s *gateway.Session[*client.TxProducer]) (*client.TxProducer, error) {
		ask := func(ctx context.Context, check client.TxCheck) (client.TxDecision, error) {
			k.ask(ctx, key, &check)
			return client.TxUndecided, nil // the client responds with EndTransaction, on any node
		}
		return s.Client.NewTxProducer(ctx, key.Topic, producerGroup(key.Topic), client.TxProducerOptions{Check: ask})
	}
	for running := true; running; running = ctxtime.Sleep(ctx, relistenPause) == nil {
		if !who.Allowed(transactionNeed(key.Topic)) {
			continue
		}
		// It waits even when ctx ends, because a session that is still opening must be ended too.
		s, err := k.listeners.Get(context.WithoutCancel(ctx), who.identity(), key, open)
		if err != nil {
			continue
		}
		for s.Value.Err() == nil && ctxtime.Sleep(ctx, relistenPause) == nil {
		}
		s.Release(client.ErrClosed)
	}
}

// ask sends a check to the stream whose turn it is.
func (k *checks) ask(ctx context.Context, key gateway.Key, check *client.TxCheck) {
	s := k.next(key, check.Checks)
	if s == nil || !s.who.Allowed(transactionNeed(key.Topic)) {
		return
	}
	m := messageOf(&pb.Resource{Name: key.Topic}, check.Key, check.Value, check.Properties)
	m.SystemProperties.MessageType = pb.MessageType_TRANSACTION
	command := &pb.TelemetryCommand{Status: statusOK, Command: &pb.TelemetryCommand_RecoverOrphanedTransactionCommand{
		RecoverOrphanedTransactionCommand: &pb.RecoverOrphanedTransactionCommand{
			Message: m, TransactionId: check.Handle.String(),
		},
	}}
	select {
	case s.commands <- command:
	case <-s.done:
	case <-ctx.Done():
	}
}

// next goes by the number of a transaction's check, so that each transaction comes to every stream.
func (k *checks) next(key gateway.Key, checkNumber int) *checkStream {
	k.mu.Lock()
	defer k.mu.Unlock()
	r := k.byTopic[key]
	if r == nil {
		return nil
	}
	return r.streams[checkNumber%len(r.streams)]
}
