package client

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/protocol"
)

// The refusals of GrowTopic.
const (
	// ErrInvalidPartitions refuses a count below the topic's or beyond a limit, and any count for a dead-letter topic.
	ErrInvalidPartitions = protocol.CodeInvalidPartitions
	// ErrOutdatedClient says that a client which cannot follow added partitions uses the topic. The error names its
	// connection.
	ErrOutdatedClient = protocol.CodeOutdatedClient
	// ErrKeysInUse says that moving keys to other partitions would break their order, their deduplication or their
	// compaction. The error says what to wait for.
	ErrKeysInUse = protocol.CodeKeysInUse
)

// GrowOptions are the options of GrowTopic.
type GrowOptions struct {
	// Force adds partitions to a compacted topic with messages, although a key's new messages then no longer replace
	// its old ones. It also overrides ErrOutdatedClient. Such clients then fail, and must be restarted.
	Force bool
	// DryRun makes every check and changes nothing.
	DryRun bool
}

// GrowTopic raises a topic's partition count to partitions, and returns how many it has added. The result is 0 if the
// topic already has that many. That can also happen if the connection broke after this call's first attempt had added
// them. GrowTopic needs the admin grant, and cannot be undone.
//
// Stored messages stay where they are, but keys are hashed over the new count. The error is therefore ErrKeysInUse
// while an ordered group has unfinished messages, or the topic holds the ids of messages with keys. Existing groups
// read the new partitions from their first message. Open Producers, Consumers and Readers follow by themselves.
//
// A spread topic is refused with ErrSpreadTopic: it grows by shares, which mortarctl adds.
func (c *Client) GrowTopic(ctx context.Context, topic string, partitions uint16, opts GrowOptions) (int, error) {
	request := protocol.Declare{Topic: []byte(topic), Partitions: partitions, Flags: protocol.DeclareFlagGrow}
	if opts.Force {
		request.Flags |= protocol.DeclareFlagForce
	}
	if opts.DryRun {
		request.Flags |= protocol.DeclareFlagDryRun
	}
	var result protocol.GrowResult
	err := protocol.ValidateDelete(request.Topic)
	if err == nil {
		err = c.declareOnPlainTopic(ctx, &request, &result, "it grows by shares: add one with mortarctl")
	}
	if err != nil {
		return 0, fmt.Errorf("add partitions to %q: %w", topic, err)
	}
	return int(result.Added), nil
}

// originalPartitionCount finds the partition count that a topic was created with. A lookup succeeds with any count from
// the original to the current one, so a binary search finds it. Most topics have never grown, so the search begins just
// below the current count.
func originalPartitionCount(ctx context.Context, c *Client, topic string, current uint16) (uint16, error) {
	refused, accepted := uint16(0), current
	for count := current - 1; refused+1 < accepted; count = refused + (accepted-refused)/2 {
		lookup := &protocol.Declare{Topic: []byte(topic), Partitions: count, Flags: protocol.DeclareFlagLookup}
		switch _, err := c.declareLocal(ctx, "look up", lookup); {
		case err == nil:
			accepted = count
		case errors.Is(err, ErrTopicExistsMismatch):
			refused = count
		default:
			return 0, err
		}
	}
	return accepted, nil
}

// partitionPollTicks is the number of ticks between a session's requests for its topic's partition count.
const partitionPollTicks = 10

// partitionCountTracker tracks the partition count of a session's topic, which can only rise. The session's own Topic
// value keeps the count that it was opened with. The methods are safe for concurrent use.
type partitionCountTracker struct {
	highest   atomic.Uint32
	tickCount atomic.Uint32
}

// applyTo returns t with the latest partition count.
func (n *partitionCountTracker) applyTo(t Topic) Topic {
	t.Partitions = max(t.Partitions, uint16(n.highest.Load()))
	return t
}

// raise records count, unless a higher count is already known.
func (n *partitionCountTracker) raise(count uint16) {
	for was := n.highest.Load(); was < uint32(count) && !n.highest.CompareAndSwap(was, uint32(count)); {
		was = n.highest.Load()
	}
}

// bindTopic calls Client.bindTopic with the latest known partition count, and records the count that the broker
// reports.
func (n *partitionCountTracker) bindTopic(c *Client, l *link.Conn, t Topic, b *topicBinding) error {
	t = n.applyTo(t)
	err := c.bindTopic(l, &t, b)
	if err == nil {
		n.raise(t.Partitions)
	}
	return err
}

// pollRequestIfDue must be called once per tick of a connection. It returns a PARTITIONS request if one is due, and
// otherwise nil.
func (n *partitionCountTracker) pollRequestIfDue(topic uint16, b *topicBinding) []byte {
	if n.tickCount.Add(1)%partitionPollTicks != 0 {
		return nil
	}
	return (&protocol.PartitionsQuery{TopicID: uint32(topic), Incarnation: b.incarnation()}).AppendFrame(nil)
}

// watchRequest returns the request that makes the broker report added partitions at once, or nil if it cannot. A
// producer sends it on each connection, so that it does not go on hashing keys over the old count until its next poll.
func watchRequest(l *link.Conn, topic uint16, b *topicBinding) []byte {
	if !l.BrokerInfo.Features.Has(protocol.FeatureGrowthWatch) {
		return nil
	}
	return (&protocol.PartitionsQuery{TopicID: uint32(topic), Incarnation: b.incarnation(), Watch: true}).AppendFrame(nil)
}

// tryHandlePollResponse reports whether a frame is the response to pollRequestIfDue's request, and records the count if
// so.
func (n *partitionCountTracker) tryHandlePollResponse(op protocol.Op, payload []byte) bool {
	var ok protocol.OKFrame
	var result protocol.PartitionsResult
	if op != protocol.OpOK || ok.Decode(payload) != nil || ok.RequestOp != protocol.OpPartitions ||
		result.Decode(ok.Result) != nil {
		return false
	}
	n.raise(result.Partitions)
	return true
}

// addPartitions lets the Producer use the partitions that its topic has gained. The caller holds the lock. The shares
// of a spread topic never grow.
func (s *producerSession) addPartitions() {
	for id := uint16(len(s.ownPartitions)); id < s.partitionCount.applyTo(s.localTopic).Partitions &&
		s.placement == nil; id++ {
		part := &producerPartition{session: s, id: id, globalID: id, producerID: s.newProducerID(), nextSeq: 1}
		s.ownPartitions, s.allPartitions = append(s.ownPartitions, part), append(s.allPartitions, part)
		s.routablePartitionCount.raise(id + 1)
	}
}

// addCursors starts to read the partitions that the topic has gained, from their first message. It does nothing unless
// readsAddedPartitions is set. Only the session's goroutine calls it.
func (f *fetcher) addCursors() {
	for id := uint16(len(f.cursors)); id < f.partitionCount.applyTo(f.topic).Partitions &&
		f.readsAddedPartitions; id++ {
		c := &readCursor{PartitionRange: PartitionRange{Partition: id, Start: 1}, nextSequence: 1}
		f.cursors = append(f.cursors, c)
		f.cursorCount.Add(1)
		f.scheduleNextFetch(c)
	}
}

// Refresh makes the Producer use added partitions now, not within ten seconds. It costs a round trip, except on a
// spread topic, whose keys never move.
func (p *Producer) Refresh(ctx context.Context) error {
	p.mu.Lock()
	s := p.sessions[0]
	c, spread := s.client, p.spread != nil
	p.mu.Unlock()
	if spread {
		return nil
	}
	err := p.partitionCount.refresh(ctx, c, p.topic)
	p.mu.Lock()
	defer p.mu.Unlock()
	s.addPartitions()
	return err
}

// Refresh is like Producer.Refresh.
func (p *TxProducer) Refresh(ctx context.Context) error {
	r, plain := p.sessions.(*plainTxRouter)
	if !plain || r.spread.Load() != nil {
		return nil
	}
	s := r.plainSession.sessionList[0]
	return s.partitionCount.refresh(ctx, s.client, s.topic)
}

// refresh asks the broker for the partition count of t now, and records it.
func (n *partitionCountTracker) refresh(ctx context.Context, c *Client, t Topic) error {
	now, err := c.lookUpLocal(ctx, t.Name)
	if c.isAdoptionError(err) { // the session detects the adoption with its next request
		return nil
	}
	if err == nil && now.ID == t.ID {
		n.raise(now.Partitions)
	}
	return err
}
