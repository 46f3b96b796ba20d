package kafka

import (
	"cmp"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

// A refusal that concerns the leadership names the current leader, its epoch and its address (KIP-951). The client goes
// there without asking for metadata, which clients do at a limited rate.

const (
	firstProduceWithLeaderHints = 10
	firstFetchWithLeaderHints   = 16
	// produceHintPeriod is how long a producer's connection gets the same hint. It equals franz-go's default interval
	// between metadata requests.
	produceHintPeriod = 5 * time.Second
)

// leaderHint describes the leader of this replica group as Metadata would to the same client.
type leaderHint struct {
	endpoint
	rack  *string
	epoch int32

	// call has the view in which the leader was found.
	call *api.Call
	role replicaGroupRole
}

// currentLeaderHint returns nil if this node cannot name the leader. Any goroutine may call it.
func (c *conn) currentLeaderHint() *leaderHint {
	// c.View is outdated, and belongs to the goroutine that reads requests.
	now := &conn{s: c.s, tcp: c.tcp, viaExternalPort: c.viaExternalPort}
	now.View = c.Broker.View()
	role, known := c.s.roleCache.currentRole(&now.View)
	if role.isMember && api.KafkaClusterMembership(&now.View) == nil {
		now.View.Registry = c.s.roleCache.memberRegistry.Load() // a former leader is reopening its data
	}
	leader := now.leaderEndpoint()
	if !known || leader.id < 0 || api.IsPendingRestoredHome(&now.View) {
		return nil
	}
	return &leaderHint{
		endpoint: endpoint{id: role.brokerID(leader.id), host: leader.host, port: leader.port},
		rack:     c.s.racks.rackOf(leader.id, time.Now()),
		epoch:    int32(now.LeaderEpoch()),
		call:     &now.Call,
		role:     role,
	}
}

// covers reports whether a partition belongs to this replica group. Those of other groups have unrelated epochs, and a
// client that has accepted too high an epoch ignores the true leader.
func (h *leaderHint) covers(names *topicNameCache, topic topicRef, partition int32) bool {
	if !h.role.isMember {
		return true
	}
	if topic.name == "" {
		topic.name = names.nameOfID(h.call, topic.id)
	}
	switch t, code := h.call.Topic(topic.name); {
	case code != 0:
		return false
	case t.Route != nil:
		return h.call.HoldsPartition(t, partition)
	default: // the topic may have been spread since this node's copy was made
		return partition >= 0 && partition < int32(t.Partitions)
	}
}

// hintLimiter withholds a hint that a producer does not follow. franz-go ignores a hint whose epoch is not above its
// own, as after a restore, but asks for no metadata while it gets one.
type hintLimiter struct {
	epoch     int32
	expiresAt time.Time
}

// admit reports whether a hint may be sent. The first hint of each epoch starts a produceHintPeriod.
func (l *hintLimiter) admit(epoch int32, now time.Time) bool {
	if epoch != l.epoch || l.expiresAt.IsZero() {
		l.epoch, l.expiresAt = epoch, now.Add(produceHintPeriod)
	}
	return now.Before(l.expiresAt)
}

// leaderHinter adds the hints to one response. It looks for the leader only if a partition needs a hint.
type leaderHinter struct {
	conn *conn
	// deadline is the request's watchdog deadline. It is nil if the response must not wait for an election.
	deadline *tickDeadline
	limiter  *hintLimiter // nil except for Produce

	lookedUp bool
	hint     *leaderHint
}

// hintFor returns the hint for a partition that has the given error code, or nil.
func (l *leaderHinter) hintFor(topic topicRef, partition int32, code int16) *leaderHint {
	if code != api.ErrNotLeaderOrFollower && code != api.ErrFencedLeaderEpoch {
		return nil
	}
	if !l.lookedUp {
		l.hint, l.lookedUp = l.lookUp(), true
	}
	switch {
	case l.hint == nil:
		return nil
	case code == api.ErrNotLeaderOrFollower && l.hint.call.View.Writable:
		return nil // the hint would name the node that has just refused
	case !l.hint.covers(&l.conn.s.topicNameCache, topic, partition):
		return nil
	}
	return l.hint
}

func (l *leaderHinter) lookUp() *leaderHint {
	c := l.conn
	if l.deadline != nil && c.Broker.View().Leader < 0 { // the term may have ended while the request was served
		c.s.watchdog.extendIfStarted(l.deadline, maxElectionWait)
		c.s.electionGate.wait(c.Context)
	}
	hint := c.currentLeaderHint()
	if hint != nil && l.limiter != nil && !l.limiter.admit(hint.epoch, time.Now()) {
		return nil
	}
	return hint
}

// addLeaderHints completes the response to a Produce request. The caller holds the pipeline's writeMu.
func (r *pendingProduce) addLeaderHints(resp *kmsg.ProduceResponse) {
	if r.version >= firstProduceWithLeaderHints && r.acks != 0 {
		l := leaderHinter{conn: r.conn, deadline: &r.watchdogDeadline, limiter: &r.conn.pipeline.hintLimiter}
		l.addToProduce(resp)
	}
}

// addLeaderHints completes the response to any request other than Produce.
func (c *conn) addLeaderHints(version int16, resp kmsg.Response) {
	l := leaderHinter{conn: c}
	if c.fetcher.batchBytes == 0 { // batches may borrow the memory of an engine that has to close
		l.deadline = &c.watchdogDeadline
	}
	switch resp := resp.(type) {
	case *kmsg.FetchResponse:
		if version >= firstFetchWithLeaderHints {
			l.addToFetch(resp)
		}
	case *kmsg.ShareFetchResponse:
		l.addToShareFetch(resp)
	case *kmsg.ShareAcknowledgeResponse:
		l.addToShareAcknowledge(resp)
	}
}

func (l *leaderHinter) addToProduce(resp *kmsg.ProduceResponse) {
	for _, t := range resp.Topics {
		for i := range t.Partitions {
			p := &t.Partitions[i]
			if h := l.hintFor(topicRef{name: t.Topic}, p.Partition, p.ErrorCode); h != nil {
				p.CurrentLeader.LeaderID, p.CurrentLeader.LeaderEpoch = h.id, h.epoch
				resp.Brokers = append(resp.Brokers[:0], kmsg.ProduceResponseBroker{
					NodeID: h.id, Host: h.host, Port: h.port, Rack: h.rack,
				})
			}
		}
	}
}

func (l *leaderHinter) addToFetch(resp *kmsg.FetchResponse) {
	for _, t := range resp.Topics {
		for i := range t.Partitions {
			p := &t.Partitions[i]
			if h := l.hintFor(topicRef{id: t.TopicID}, p.Partition, p.ErrorCode); h != nil {
				p.CurrentLeader.LeaderID, p.CurrentLeader.LeaderEpoch = h.id, h.epoch
				resp.Brokers = append(resp.Brokers[:0], kmsg.FetchResponseBroker{
					NodeID: h.id, Host: h.host, Port: h.port, Rack: h.rack,
				})
			}
		}
	}
}

func (l *leaderHinter) addToShareFetch(resp *kmsg.ShareFetchResponse) {
	for _, t := range resp.Topics {
		for i := range t.Partitions {
			p := &t.Partitions[i]
			code := cmp.Or(p.ErrorCode, p.AcknowledgeErrorCode)
			if h := l.hintFor(topicRef{id: t.TopicID}, p.Partition, code); h != nil {
				p.CurrentLeader.LeaderID, p.CurrentLeader.LeaderEpoch = h.id, h.epoch
				resp.NodeEndpoints = append(resp.NodeEndpoints[:0], kmsg.ShareFetchResponseNodeEndpoint{
					NodeID: h.id, Host: h.host, Port: h.port, Rack: h.rack,
				})
			}
		}
	}
}

func (l *leaderHinter) addToShareAcknowledge(resp *kmsg.ShareAcknowledgeResponse) {
	for _, t := range resp.Topics {
		for i := range t.Partitions {
			p := &t.Partitions[i]
			if h := l.hintFor(topicRef{id: t.TopicID}, p.Partition, p.ErrorCode); h != nil {
				p.CurrentLeader.LeaderID, p.CurrentLeader.LeaderEpoch = h.id, h.epoch
				resp.NodeEndpoints = append(resp.NodeEndpoints[:0], kmsg.ShareAcknowledgeResponseNodeEndpoint{
					NodeID: h.id, Host: h.host, Port: h.port, Rack: h.rack,
				})
			}
		}
	}
}
