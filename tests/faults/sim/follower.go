package sim

import (
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/leaderless"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

// Groups that read from nodes that do not lead: backlogs that the leader refers to a follower, and consumers that continue without a leader.

// Situations of follower reads.
const (
	followerFetch    = "FETCH served by a follower"
	referredDelivery = "delivery by MSG_REF"
	detachedDelivery = "delivery without a leader"
)

// twoNodesDown kills all nodes but h for long enough that h becomes isolated.
func (s *scenario) twoNodesDown(h *host) bool {
	if !s.allUp() {
		return false
	}
	for _, other := range s.w.hosts {
		if other != h {
			other.kill()
			s.w.after(s.w.between(3500*time.Millisecond, 5*time.Second), other.start)
		}
	}
	return true
}

// strandRound has the leader's next rounds reach only one follower's disk. The other two nodes then elect a leader without them, so that
// follower has flushed what is later truncated.
func (s *scenario) strandRound(*host) bool {
	w, leader := s.w, s.serving()
	if leader == nil || !s.allUp() {
		return false
	}
	holder, other := w.hosts[int(leader.id)%len(w.hosts)], w.hosts[int(leader.id+1)%len(w.hosts)]
	w.note("the rounds of node %d reach only the disk of node %d", leader.id, holder.id)
	w.net.block(leader.id, other.id)
	free, life := leader.disk.Inject(simdisk.Fault{Kind: ring.WriteSync, Count: wal.MaxRoundsInFlight, Hang: true}), leader.life
	leader.hangs = append(leader.hangs, free)
	w.after(300*time.Millisecond, func() {
		if leader.life == life {
			leader.cutPower()
		}
		w.net.heal()
		for _, h := range []*host{leader, other} {
			w.net.block(h.id, holder.id)
			w.net.block(holder.id, h.id)
		}
		w.after(50*time.Millisecond, leader.start)
		w.after(3*time.Second, w.net.heal)
	})
	return true
}

// fetchMessages sends a FETCH and passes its messages from the position on to done, unless the connection ends first. records, if set, sees
// the RECORDS frame.
func (s *session) fetchMessages(f *protocol.Fetch, records func([]byte, sending), done func(*protocol.FetchResult, []batch.Stored, error)) {
	var messages []batch.Stored
	s.push = func(_ protocol.Op, payload []byte, sent sending) {
		var frame protocol.Records
		var m batch.Scanner
		err := frame.Decode(payload)
		for m.Reset(frame.Records); m.Next(); {
			if m.Sequence >= f.Position {
				messages = append(messages, m.Stored)
			}
		}
		if err != nil || m.Err() != nil {
			s.w.fail("FETCH returned corrupt records: %v, %v", err, m.Err())
		} else if records != nil {
			records(payload, sent)
		}
	}
	s.ask(protocol.OpFetch, f.AppendFrame(nil), func(payload []byte, err error) {
		var result protocol.FetchResult
		if err == nil {
			err = result.Decode(payload)
		}
		done(&result, messages, err)
	})
}

// tail reads a partition from one node in whatever role, as closely behind its end as the node allows, while there are faults.
func (s *scenario) tail(h *host, partition uint16, from uint64) {
	w := s.w
	if s.quiet {
		return
	}
	c, over := w.dial(h), false
	again := func() {
		if !over {
			over = true
			c.close()
			s.tail(h, partition, from)
		}
	}
	w.after(500*time.Millisecond, again) // after a refusal, or if the node is down
	if c == nil {
		return
	}
	f := protocol.Fetch{
		TopicID: uint32(s.topic), Incarnation: protocol.UnknownIncarnation, Partition: partition, Position: from,
		MaxBytes: 1 << 20, WaitMs: 400, Accept: protocol.NodeIsolated,
	}
	c.push = func(_ protocol.Op, payload []byte, sent sending) { from = s.checkRecords(&f, payload, sent) }
	c.ask(protocol.OpFetch, f.AppendFrame(nil), func(_ []byte, err error) {
		if err == nil {
			again()
		}
	})
}

// referral is what a member has fetched of a partition and has yet to be delivered.
type referral struct {
	id       uint32
	next     uint64
	messages []batch.Stored
}

// acceptReferrals sets SubFlagRefs where the node offers it.
func (c *consumer) acceptReferrals(sub *protocol.Sub) {
	c.referrals = map[uint16]*referral{}
	if c.s.host.standalone == nil {
		sub.Flags |= protocol.SubFlagRefs | protocol.SubFlagRefsSkipRedriven
	}
}

// referred handles a MSG_REF. Deliveries by reference pass the same checks as all others.
func (c *consumer) referred(payload []byte, sent sending) {
	var m protocol.MsgRef
	if err := m.Decode(payload); err != nil {
		c.w.fail("a malformed MSG_REF: %v", err)
		return
	}
	switch r := c.referrals[m.Partition]; {
	case m.Kind == protocol.RefBegin:
		c.referrals[m.Partition] = &referral{id: m.Referral, next: m.Sequence}
		c.prefetch(m.Partition)
	case m.Kind == protocol.RefEnd:
		delete(c.referrals, m.Partition)
	case r == nil || r.id != m.Referral || len(r.messages) < int(m.Count) || r.messages[0].Sequence != m.Sequence:
		c.w.fail("MSG_REF %+v names messages that the member has not prefetched", m)
	default:
		c.w.count(referredDelivery)
		for i, s := range r.messages[:m.Count] {
			c.message(&protocol.Msg{
				TopicID: c.g.topic, Partition: m.Partition, Sequence: s.Sequence, DeliveryID: m.DeliveryID + uint64(i), Attempt: 1,
				OwnershipEpoch: m.OwnershipEpoch, ProducerID: s.ProducerID, ProducerSeq: s.ProducerSeq, Value: s.Value,
			}, sent, c.acknowledge)
		}
		r.messages = r.messages[m.Count:]
	}
}

// prefetch fetches a referral's next run from any other node. If that is down the member says nothing, and the leader has to time out.
func (c *consumer) prefetch(partition uint16) {
	w, r, mine := c.w, c.referrals[partition], c.timer
	from := w.dial(w.hosts[(int(c.s.host.id)+w.rng.IntN(2))%len(w.hosts)])
	if from == nil {
		return
	}
	f := protocol.Fetch{
		TopicID: uint32(c.g.topic), Incarnation: protocol.UnknownIncarnation, Partition: partition, Position: r.next,
		MaxBytes: 1 + w.rng.Uint32N(4000), Accept: protocol.NodeFollowing,
	}
	from.fetchMessages(&f, nil, func(result *protocol.FetchResult, messages []batch.Stored, _ error) {
		from.close()
		if c.timer != mine || c.referrals[partition] != r {
			return
		}
		if i := slices.IndexFunc(messages, func(m batch.Stored) bool { return m.DelayMs > 0 || m.Redriven }); i >= 0 {
			messages = messages[:i]
		}
		if result.Start != r.next {
			messages = nil
		}
		r.messages, r.next = append(r.messages, messages...), r.next+uint64(len(messages))
		m := protocol.Prefetched{
			SubscriptionID: c.sub.SubscriptionID, TopicID: f.TopicID, Partition: partition, Referral: r.id, Count: uint16(len(messages)), MessageBytes: 100,
		}
		c.ask(protocol.OpPrefetched, m.AppendFrame(nil), func([]byte) {
			if len(messages) > 0 && c.timer == mine && c.referrals[partition] == r {
				c.prefetch(partition)
			}
		})
	})
}

// detach keeps asking random nodes to let a consumer of the first group continue without a leader, while there are faults.
func (s *scenario) detach() {
	w := s.w
	if s.quiet {
		return
	}
	w.after(w.between(0, 300*time.Millisecond), s.detach)
	c := w.dial(w.hosts[w.rng.IntN(len(w.hosts))])
	if c == nil {
		return
	}
	sub := protocol.Sub{
		Group: []byte(s.groups[0].name), TopicID: s.topic, Partition: protocol.AnyPartition, Flags: protocol.SubFlagBatches | protocol.SubFlagFollower,
	}
	c.ask(protocol.OpSub, sub.AppendFrame(nil), func(payload []byte, err error) {
		var result protocol.UnsettledResult
		if err != nil {
			c.close()
		} else if err := result.Decode(payload); err != nil {
			w.fail("malformed response to SUB with FOLLOWER: %v", err)
		} else {
			s.readDetached(c, leaderless.New(result.Ranges), map[place]bool{})
		}
	})
}

// readDetached drives a backlog as the Go client does. Its estimate of the node's clock runs far ahead, which must do no harm.
func (s *scenario) readDetached(c *session, backlog *leaderless.Backlog, seen map[place]bool) {
	w := s.w
	r, ok := backlog.Next(1 << 62)
	if !ok || s.quiet {
		c.close()
		return
	}
	f := protocol.Fetch{
		TopicID: uint32(s.topic), Incarnation: protocol.UnknownIncarnation, Partition: r.Partition, Position: r.First,
		MaxBytes: 1 + w.rng.Uint32N(4000), Accept: protocol.NodeIsolated,
	}
	check := func(payload []byte, sent sending) { s.checkRecords(&f, payload, sent) }
	blind := c.host.blindError()
	c.fetchMessages(&f, check, func(result *protocol.FetchResult, messages []batch.Stored, err error) {
		if err != nil {
			c.close()
			return
		}
		blind = max(blind, c.host.blindError())
		for _, m := range backlog.Take(result, messages) {
			at, id := place{s.topic, r.Partition, m.Sequence}, idOf(m.Value)
			if seen[at] {
				w.fail("a consumer without a leader gets %d of partition %d twice", at.seq, at.partition)
			}
			seen[at] = true
			w.count(detachedDelivery)
			if delay := w.delayOf(id); delay > 0 && w.early(w.now+blind, s.r.first[id], delay) {
				w.fail("a consumer without a leader gets message %v after %v, although its delay is %v", id, w.now-s.r.first[id], delay)
			}
		}
		w.after(w.between(0, 100*time.Millisecond), func() { s.readDetached(c, backlog, seen) })
	})
}
