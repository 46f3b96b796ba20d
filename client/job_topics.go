package client

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/protocol"
)

// errJobsUnsupported stands for the response of a broker that lacks protocol.FeatureJobs.
var errJobsUnsupported = fmt.Errorf("%w: %w", ErrBrokerTooOld, &Error{Code: protocol.CodeFeatureNotEnabled,
	Message: `it cannot deduplicate by id, cancel or list running jobs: upgrade every node, ` +
		`then run "mortarmq cluster finalize"`})

// jobsRequest returns a request that fails without being sent if the broker lacks protocol.FeatureJobs.
func jobsRequest(frame []byte) link.Request {
	return link.Request{Frame: func(conn *link.Conn) ([]byte, error) {
		if !conn.Broker.Features.Has(protocol.FeatureJobs) {
			return nil, errJobsUnsupported
		}
		return frame, nil
	}}
}

// jobTopics caches the topics of PublishOnce and Cancel. An entry lasts partitionPollTicks, so that keys follow added
// partitions as soon as a Producer's do.
type jobTopics struct {
	byName sync.Map // values are *cachedLookup[jobTopic]
}

func (j *jobTopics) find(ctx context.Context, c *Client, name string) (*jobTopic, error) {
	entry, found := j.byName.Load(name)
	if !found {
		entry, _ = j.byName.LoadOrStore(name, newLookup[jobTopic]())
	}
	return entry.(*cachedLookup[jobTopic]).get(ctx, func() (*jobTopic, error) {
		expire := func() { j.byName.CompareAndDelete(name, entry) }
		t, err := lookUpJobTopic(ctx, c, name)
		if err != nil {
			expire()
			return nil, err
		}
		time.AfterFunc(partitionPollTicks*c.cfg.Tick, expire)
		return t, nil
	})
}

func (j *jobTopics) forget(name string) { j.byName.Delete(name) }

// isStaleTopicError reports whether err may mean that a cached topic has been recreated or adopted.
func isStaleTopicError(err error) bool {
	return errors.Is(err, ErrUnknownTopic) || errors.Is(err, ErrSpreadTopic)
}

// cachedLookup is a value that one caller fetches while the others wait. Failures are not kept.
type cachedLookup[T any] struct {
	fetchLock chan struct{}
	value     atomic.Pointer[T]
}

func newLookup[T any]() *cachedLookup[T] { return &cachedLookup[T]{fetchLock: make(chan struct{}, 1)} }

func (l *cachedLookup[T]) get(ctx context.Context, fetch func() (*T, error)) (*T, error) {
	if v := l.value.Load(); v != nil {
		return v, nil
	}
	select {
	case l.fetchLock <- struct{}{}:
		defer func() { <-l.fetchLock }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if v := l.value.Load(); v != nil {
		return v, nil
	}
	v, err := fetch()
	if err == nil {
		l.value.Store(v)
	}
	return v, err
}

// jobTopic routes ids and keys to the partitions of a plain or spread topic.
type jobTopic struct {
	client *Client
	topic  Topic
	// Keys and ids are hashed over these counts. idPartitions never changes during a topic's life.
	keyPartitions, idPartitions uint16

	plain  *jobShare // nil on a spread topic
	route  *Route
	shares []*cachedLookup[jobShare] // fetched on first use, because a replica group may be down
}

func lookUpJobTopic(ctx context.Context, c *Client, name string) (t *jobTopic, err error) {
	t = &jobTopic{client: c}
	t.route, err = c.runPlainOrGetRoute(ctx, name, func(ctx context.Context) (err error) {
		t.plain, err = lookUpJobShare(ctx, c, name)
		return err
	})
	if err != nil {
		return nil, err
	}
	if t.route == nil {
		t.topic, t.keyPartitions, t.idPartitions = t.plain.topic, t.plain.topic.Partitions, t.plain.idPartitions
		return t, nil
	}
	t.topic, t.keyPartitions, t.idPartitions = spreadTopic(t.route), t.route.KeyPartitions, t.route.KeyPartitions
	for range t.route.Shares {
		t.shares = append(t.shares, newLookup[jobShare]())
	}
	if t.keyPartitions == t.route.Shares[0].Partitions { // it may have grown as a plain topic, before its adoption
		err = t.atPartition(ctx, 0, func(first *jobShare, _ uint16) error {
			t.idPartitions = first.idPartitions
			return nil
		})
	}
	return t, err
}

// routeCount returns the number of partitions over which messages with this key, or without one, are routed.
func (t *jobTopic) routeCount(key []byte) uint16 {
	if len(key) == 0 {
		return t.idPartitions
	}
	return t.keyPartitions
}

func (t *jobTopic) partitionOf(key []byte, id string, murmur2 bool) uint16 {
	switch {
	case len(key) == 0:
		return protocol.Route([]byte(id), t.idPartitions)
	case murmur2:
		return murmur2Partition(key, t.keyPartitions)
	default:
		return protocol.Route(key, t.keyPartitions)
	}
}

// ensurePartition returns t if it has the partition. Otherwise it looks the topic up again, because it may have grown.
func (t *jobTopic) ensurePartition(ctx context.Context, partition uint16) (*jobTopic, error) {
	if partition < t.topic.Partitions {
		return t, nil
	}
	t.client.jobTopics.forget(t.topic.Name)
	fresh, err := t.client.jobTopics.find(ctx, t.client, t.topic.Name)
	if err != nil {
		return nil, err
	}
	return fresh, checkPartitions([]uint16{partition}, int(fresh.topic.Partitions))
}

// atPartition calls f with the share that has a partition of t, and the partition's number there.
func (t *jobTopic) atPartition(ctx context.Context, partition uint16, f func(*jobShare, uint16) error) error {
	if t.route == nil {
		return f(t.plain, partition)
	}
	i, local, _ := t.route.Locate(int(partition))
	placed := t.route.Shares[i]
	inner, err := t.client.ShareClient(placed)
	if err != nil {
		return err
	}
	share, err := t.shares[i].get(ctx, func() (*jobShare, error) { return lookUpJobShare(ctx, inner, t.topic.Name) })
	if err == nil && share.topic.Partitions != placed.Partitions {
		err = &topicReplacedError{fmt.Sprintf("spread topic %q was recreated", t.topic.Name)}
	}
	if err == nil {
		err = f(share, local)
	}
	if err != nil {
		return &ShareError{placed.Group, err}
	}
	return nil
}

// jobShare is a plain topic, or what one replica group has of a spread topic.
type jobShare struct {
	client       *Client
	topic        Topic
	incarnation  uint64
	idPartitions uint16
	queues       []onceQueue // by partition
	checkedConns sync.Map    // the set of connections that have passed checkConn
}

func lookUpJobShare(ctx context.Context, c *Client, name string) (*jobShare, error) {
	topic, err := c.lookUpLocal(ctx, name)
	if err != nil {
		return nil, err
	}
	s := &jobShare{client: c}
	// Check the count at the leader, because the lookup may have reached a follower that lags.
	payload, err := c.link.CallPooled(ctx, link.Request{Frame: func(conn *link.Conn) ([]byte, error) {
		var binding topicBinding
		if err := bindJobTopic(c, conn, &topic, &binding); err != nil {
			return nil, err
		}
		s.topic, s.incarnation = topic, binding.incarnation()
		query := protocol.PartitionsQuery{TopicID: uint32(topic.ID), Incarnation: s.incarnation, ForIDs: true}
		return query.AppendFrame(nil), nil
	}})
	var count protocol.PartitionsResult
	if err == nil {
		err = count.Decode(payload)
	}
	if err != nil {
		return nil, err
	}
	if count.Partitions == 0 || count.Partitions > topic.Partitions {
		return nil, fmt.Errorf("the broker spreads ids over %d of %d partitions", count.Partitions, topic.Partitions)
	}
	s.idPartitions, s.queues = count.Partitions, make([]onceQueue, topic.Partitions)
	for i := range s.queues {
		s.queues[i] = onceQueue{share: s, partition: uint16(i)}
	}
	return s, nil
}

// checkConn makes sure that the topic's id means the same topic on conn, which may reach a restored broker.
func (s *jobShare) checkConn(conn *link.Conn) error {
	if _, ok := s.checkedConns.Load(conn); ok {
		return nil
	}
	topic, binding := s.topic, topicBinding{known: s.incarnation != protocol.UnknownIncarnation,
		knownIncarnation: s.incarnation}
	if err := bindJobTopic(s.client, conn, &topic, &binding); err != nil {
		return err
	}
	s.checkedConns.Store(conn, nil)
	return nil
}

// bindJobTopic is Client.bindTopic at a leader with protocol.FeatureJobs.
func bindJobTopic(c *Client, conn *link.Conn, t *Topic, b *topicBinding) error {
	stopWatching := c.link.Watch(conn)
	err := conn.CheckLeader()
	stopWatching()
	if err != nil {
		return err
	}
	if !conn.Broker.Features.Has(protocol.FeatureJobs) {
		return errJobsUnsupported
	}
	return c.bindTopic(conn, t, b, false)
}
