package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/protocol"
)

// topicLookupCache caches the topic lookups of PublishOnce and Cancel. An entry expires after partitionPollTicks, so
// these calls start to use added partitions as quickly as a Producer does.
type topicLookupCache struct {
	byName sync.Map // values are *cachedLookup[cachedTopic]
}

func (j *topicLookupCache) find(ctx context.Context, c *Client, name string) (*cachedTopic, error) {
	entry, found := j.byName.Load(name)
	if !found {
		entry, _ = j.byName.LoadOrStore(name, newCachedLookup[cachedTopic]())
	}
	return entry.(*cachedLookup[cachedTopic]).get(ctx, func() (*cachedTopic, error) {
		expire := func() { j.byName.CompareAndDelete(name, entry) }
		t, err := lookUpTopicForCache(ctx, c, name)
		if err != nil {
			expire()
			return nil, err
		}
		time.AfterFunc(partitionPollTicks*c.cfg.TickInterval, expire)
		return t, nil
	})
}

func (j *topicLookupCache) forget(name string) { j.byName.Delete(name) }

// isStaleTopicError reports whether err may mean that a cached topic has been recreated or adopted.
func isStaleTopicError(err error) bool {
	return errors.Is(err, ErrUnknownTopic) || errors.Is(err, ErrSpreadTopic)
}

// cachedLookup is a value that one caller fetches while the others wait. Failures are not kept.
type cachedLookup[T any] struct {
	fetchLock chan struct{}
	value     atomic.Pointer[T]
}

func newCachedLookup[T any]() *cachedLookup[T] {
	return &cachedLookup[T]{fetchLock: make(chan struct{}, 1)}
}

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

// cachedTopic routes ids and keys to the partitions of a plain or spread topic.
type cachedTopic struct {
	client  *Client
	topic   Topic
	keyHash KeyHash
	// Keys and ids are hashed over these counts. idPartitionCount never changes during a topic's life.
	keyPartitionCount, idPartitionCount uint16

	plainPlacement *cachedPlacement // nil on a spread topic
	route          *Route
	placements     []*cachedLookup[cachedPlacement] // fetched on first use, because a replica group may be down
}

func lookUpTopicForCache(ctx context.Context, c *Client, name string) (t *cachedTopic, err error) {
	t = &cachedTopic{client: c}
	t.route, err = c.runPlainOrGetRoute(ctx, name, func(ctx context.Context) (err error) {
		t.plainPlacement, err = lookUpPlacementForCache(ctx, c, name)
		return err
	})
	if err != nil {
		return nil, err
	}
	if t.route == nil {
		t.topic, t.keyPartitionCount, t.idPartitionCount =
			t.plainPlacement.topic, t.plainPlacement.topic.Partitions, t.plainPlacement.idPartitionCount
		t.keyHash = t.plainPlacement.keyHash
		return t, nil
	}
	t.keyHash, err = c.spreadKeyHash(ctx, t.route)
	if err != nil {
		return nil, err
	}
	t.topic, t.keyPartitionCount, t.idPartitionCount =
		topicOfRoute(t.route), t.route.KeyPartitions, t.route.KeyPartitions
	for range t.route.Shares {
		t.placements = append(t.placements, newCachedLookup[cachedPlacement]())
	}
	if t.keyPartitionCount == t.route.Shares[0].Partitions { // it may have grown as a plain topic, before its adoption
		err = t.withPartition(ctx, 0, func(first *cachedPlacement, _ uint16) error {
			t.idPartitionCount = first.idPartitionCount
			return nil
		})
	}
	return t, err
}

// routingPartitionCount returns the number of partitions over which a message with this key is routed. The key may be
// empty.
func (t *cachedTopic) routingPartitionCount(key []byte) uint16 {
	if len(key) == 0 {
		return t.idPartitionCount
	}
	return t.keyPartitionCount
}

func (t *cachedTopic) partitionOf(key []byte, id string, murmur2 bool) uint16 {
	if len(key) == 0 {
		return protocol.Route([]byte(id), t.idPartitionCount)
	}
	return chooseKeyHash(t.keyHash, murmur2).Partition(key, t.keyPartitionCount)
}

// partitionsOf returns the partitions in which a message may have been stored, beginning with that of partitionOf. The
// broker knows only a topic's first and current partition counts, so each count between them is tried.
func (t *cachedTopic) partitionsOf(key []byte, id string, murmur2 bool) []uint16 {
	partitions := []uint16{t.partitionOf(key, id, murmur2)}
	for count := t.keyPartitionCount - 1; len(key) > 0 && count >= t.idPartitionCount; count-- {
		if p := chooseKeyHash(t.keyHash, murmur2).Partition(key, count); !slices.Contains(partitions, p) {
			partitions = append(partitions, p)
		}
	}
	return partitions
}

// ensurePartition returns t if it has the partition. Otherwise it looks the topic up again, because it may have grown.
func (t *cachedTopic) ensurePartition(ctx context.Context, partition uint16) (*cachedTopic, error) {
	if partition < t.topic.Partitions {
		return t, nil
	}
	t.client.topicLookups.forget(t.topic.Name)
	fresh, err := t.client.topicLookups.find(ctx, t.client, t.topic.Name)
	if err != nil {
		return nil, err
	}
	return fresh, checkPartitions([]uint16{partition}, int(fresh.topic.Partitions))
}

// withPartition calls f with the share that holds a partition of t, and with the partition's local number in that
// share.
func (t *cachedTopic) withPartition(
	ctx context.Context, partition uint16, f func(*cachedPlacement, uint16) error,
) error {
	if t.route == nil {
		return f(t.plainPlacement, partition)
	}
	i, local, _ := t.route.Locate(int(partition))
	placed := t.route.Shares[i]
	inner, err := t.client.ShareClient(placed)
	if err != nil {
		return err
	}
	share, err := t.placements[i].get(ctx, func() (*cachedPlacement, error) {
		return lookUpPlacementForCache(ctx, inner, t.topic.Name)
	})
	if err == nil && (share.topic.Partitions != placed.Partitions || share.keyHash != t.keyHash) {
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

// cachedPlacement is the state of PublishOnce and Cancel for a plain topic, or for one share of a spread topic.
type cachedPlacement struct {
	client           *Client
	topic            Topic
	keyHash          KeyHash
	incarnation      uint64
	idPartitionCount uint16
	onceQueues       []onceQueue // by partition
	checkedConns     sync.Map    // the set of connections that have passed verifyTopicOnConn
}

func lookUpPlacementForCache(ctx context.Context, c *Client, name string) (*cachedPlacement, error) {
	topic, hash, err := c.lookUpWithKeyHash(ctx, name)
	if err != nil {
		return nil, err
	}
	s := &cachedPlacement{client: c, keyHash: hash}
	// Check the count at the leader, because the lookup may have reached a follower that lags.
	payload, err := c.link.CallPooled(ctx, link.Request{BuildFrame: func(conn *link.Conn) ([]byte, error) {
		var binding topicBinding
		if err := bindTopicAtLeader(c, conn, &topic, &binding); err != nil {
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
	s.idPartitionCount, s.onceQueues = count.Partitions, make([]onceQueue, topic.Partitions)
	for i := range s.onceQueues {
		s.onceQueues[i] = onceQueue{placement: s, partition: uint16(i)}
	}
	return s, nil
}

// verifyTopicOnConn verifies, once per connection, that the topic's id still belongs to the same topic. The connection
// may reach a broker that was restored from a backup.
func (s *cachedPlacement) verifyTopicOnConn(conn *link.Conn) error {
	if _, ok := s.checkedConns.Load(conn); ok {
		return nil
	}
	topic, binding := s.topic, topicBinding{hasIncarnation: true, knownIncarnation: s.incarnation}
	if err := bindTopicAtLeader(s.client, conn, &topic, &binding); err != nil {
		return err
	}
	s.checkedConns.Store(conn, nil)
	return nil
}

// bindTopicAtLeader checks that conn reaches a leader, and then calls Client.bindTopic.
func bindTopicAtLeader(c *Client, conn *link.Conn, t *Topic, b *topicBinding) error {
	stopWatching := c.link.ScanWhileOverdue(conn)
	err := conn.CheckLeader()
	stopWatching()
	if err != nil {
		return err
	}
	return c.bindTopic(conn, t, b)
}
