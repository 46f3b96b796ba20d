package cluster

import (
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/protocol"
)

// puller is a member that pulls.
type puller struct {
	*nodePeer
	sub    protocol.SubResult
	parsed int
}

// pullerOf joins a group; false where that is refused.
func (c *trio) pullerOf(n *Node, group string, topic uint16) (*puller, error) {
	c.t.Helper()
	p := &puller{nodePeer: newNodePeer(c.t, n)}
	sub := protocol.Sub{Group: []byte(group), TopicID: topic, Partition: protocol.AnyPartition, CreditCount: 1000, CreditBytes: 1 << 20}
	b, err := p.ask(protocol.OpSub, sub.AppendFrame(nil))
	if err != nil {
		return nil, err
	}
	return p, p.sub.Decode(b)
}

// pull asks for messages that are there, and returns them.
func (p *puller) pull(most uint16) (got []protocol.Msg, err error) {
	p.T.Helper()
	m := protocol.Pull{SubscriptionID: p.sub.SubscriptionID, MemberID: p.sub.MemberID, MembershipEpoch: p.sub.MembershipEpoch,
		AssignmentEpoch: p.sub.AssignmentEpoch, MaxMsgs: most, MaxBytes: 1 << 20}
	_, err = p.ask(protocol.OpPull, m.AppendFrame(nil))
	p.Client.Mu.Lock()
	pushed := p.Client.Pushed[p.parsed:]
	p.parsed = len(p.Client.Pushed)
	p.Client.Mu.Unlock()
	for len(pushed) > 0 {
		op, payload, n, err := protocol.ParseFrame(pushed)
		if err != nil || n == 0 {
			p.T.Fatalf("pushed bytes are no frame: %v", err)
		}
		pushed = pushed[n:]
		switch op {
		case protocol.OpMsg:
			var m protocol.Msg
			if err := m.Decode(payload); err != nil {
				p.T.Fatal(err)
			}
			got = append(got, m)
		case protocol.OpNotice:
			m, confirm := enginetest.Confirmation(p.T, payload)
			p.sub.AssignmentEpoch = m.AssignmentEpoch
			if _, err := p.ask(protocol.OpControlAck, confirm); err != nil {
				return got, err
			}
		default:
			p.T.Fatalf("%v was pushed", op)
		}
	}
	return got, err
}

// A leader that has lost its majority responds to every request: what would have to be committed is refused at once,
// what is committed can be read, and members stay members. When the majority is back all of it goes on by itself.
func TestNode_WithoutAMajorityReadsGoOnAndWritesAreRefused(t *testing.T) {
	t.Parallel()
	c := newTrio(t, nil)
	topic := c.declare("orders", 1).TopicID
	const messages = 40
	c.commitAll(topic, 1, messages, 100)
	var p *puller
	var read []protocol.Msg
	var leader replica.NodeID
	var alone bool
	c.eventually("a leader is alone, with a member that has read some of the messages", func() bool {
		leader = c.leader()
		n := c.nodes[leader]
		var err error
		if p, err = c.pullerOf(n, "g", topic); err != nil {
			return false
		}
		defer func() {
			if !alone {
				n.ClientClosed(p.Client)
			}
		}()
		for read = nil; len(read) < 10; {
			got, err := p.pull(10)
			if read = append(read, got...); err != nil {
				return false
			}
		}
		for id := range c.nodes {
			if id != leader {
				c.m.isolate(id, true)
			}
		}
		c.eventually("it has noticed", func() bool { return !n.Status().Serving })
		alone = n.Status().Role == "leader"
		if !alone {
			for id := range c.nodes {
				c.m.isolate(id, false)
			}
		}
		return alone
	})
	n := c.nodes[leader]
	first := &read[0]
	ack := protocol.Ack{SubscriptionID: p.sub.SubscriptionID, TopicID: topic, Sequence: first.Sequence, DeliveryID: first.DeliveryID, OwnershipEpoch: first.OwnershipEpoch}
	nack := protocol.Nack{SubscriptionID: p.sub.SubscriptionID, TopicID: topic, Sequence: first.Sequence, DeliveryID: first.DeliveryID, OwnershipEpoch: first.OwnershipEpoch, Reason: protocol.NackRetryNow}
	beat := protocol.Heartbeat{SubscriptionID: p.sub.SubscriptionID, MemberID: p.sub.MemberID, MembershipEpoch: p.sub.MembershipEpoch, AssignmentEpoch: p.sub.AssignmentEpoch}
	other := protocol.Sub{Group: []byte("h"), TopicID: topic, Partition: protocol.AnyPartition, CreditCount: 10, CreditBytes: 1 << 20}
	same := other
	same.Group = []byte("g")
	declare := protocol.Declare{Topic: []byte("new"), Partitions: 1}
	lookup := protocol.Declare{Topic: []byte("new"), Flags: protocol.DeclareFlagLookup}
	unknown := protocol.Pub{TopicID: topic + 1, Partition: protocol.AnyPartition}
	for _, r := range []struct {
		what  string
		op    protocol.Op
		frame []byte
		want  protocol.ErrorCode
	}{
		{"ACK", protocol.OpAck, ack.AppendFrame(nil), protocol.CodeReadOnlyDegraded},
		{"NACK", protocol.OpNack, nack.AppendFrame(nil), protocol.CodeReadOnlyDegraded},
		{"SUB", protocol.OpSub, other.AppendFrame(nil), protocol.CodeMetadataReadOnly},
		{"SUB to a group that exists", protocol.OpSub, same.AppendFrame(nil), protocol.CodeMetadataReadOnly},
		{"DECLARE", protocol.OpDeclare, declare.AppendFrame(nil), protocol.CodeMetadataReadOnly},
		{"DECLARE that looks a topic up which another leader may know", protocol.OpDeclare, lookup.AppendFrame(nil), protocol.CodeMetadataReadOnly},
		{"HEARTBEAT", protocol.OpHeartbeat, beat.AppendFrame(nil), 0},
	} {
		if _, err := p.ask(r.op, r.frame); enginetest.ErrorCode(err) != r.want || (r.want == 0 && err != nil) {
			t.Errorf("%s: %v, want %v", r.what, err, r.want)
		} else if err != nil && !strings.Contains(err.Error(), noMajorityText) {
			t.Errorf("%s: the answer doesn't say why: %v", r.what, err)
		}
	}
	if _, err := newNodePeer(t, n).publish(unknown); enginetest.ErrorCode(err) != protocol.CodeReadOnlyDegraded {
		t.Errorf("PUB to a topic that another leader may know: %v, want 0x6002", err)
	}
	for _, flags := range []uint16{0, uint16(protocol.DurabilityMemory), uint16(protocol.DurabilityLocal)} {
		if _, err := newNodePeer(t, n).publish(protocol.Pub{TopicID: topic, Flags: flags, Value: []byte("refused")}); enginetest.ErrorCode(err) != protocol.CodeReadOnlyDegraded {
			t.Errorf("PUB with flags %d: %v, want 0x6002", flags, err)
		}
	}
	for last := read[len(read)-1].Sequence; last < messages; {
		got, err := p.pull(10)
		if err != nil || len(got) == 0 || got[0].Sequence != last+1 {
			t.Fatalf("PULL behind %d: %d messages, %v", last, len(got), err)
		}
		last = got[len(got)-1].Sequence
	}
	for id := range c.nodes {
		c.m.isolate(id, false)
	}
	c.commitAll(topic, messages+1, messages+10, 100)
	c.eventually("everything that was not acknowledged comes again", func() bool { return c.tryAckAll("k", topic, messages+10) })
}

// A leader that steps down sends its clients away while its logs still take what comes of that: it isn't the consumers'
// failure.
func TestNode_SteppingDownUsesUpNoAttempt(t *testing.T) {
	t.Parallel()
	c := newTrio(t, nil)
	topic := c.declare("orders", 1).TopicID
	c.commitAll(topic, 1, 10, 100)
	var p *puller
	var leader replica.NodeID
	// read takes all messages and adds their attempts up; 0: the leadership ended meanwhile.
	read := func(p *puller) (attempts int) {
		for n := 0; n < 10; {
			got, err := p.pull(10)
			if err != nil {
				return 0
			}
			for _, m := range got {
				attempts += int(m.Attempt)
				n++
			}
		}
		return attempts
	}
	attempts := 0
	c.eventually("a member has read everything", func() bool {
		leader = c.leader()
		var err error
		if p, err = c.pullerOf(c.nodes[leader], "g", topic); err != nil {
			return false
		}
		attempts = read(p)
		return attempts > 0
	})
	n := c.nodes[leader]
	n.runOnLoop(func() { n.stopServing(replica.StopServing{Why: replica.SteppedDown}) })
	c.eventually("clients are sent away", func() bool { return n.servingEngine.Load() == nil })
	n.ClientClosed(p.Client)
	time.Sleep(100 * time.Millisecond) // what comes of it commits

	next, _ := followers(leader)
	c.takeOver(next)
	again := &puller{nodePeer: newNodePeer(t, c.nodes[next])}
	sub := protocol.Sub{Group: []byte("g"), TopicID: topic, Partition: protocol.AnyPartition, CreditCount: 1000, CreditBytes: 1 << 20,
		Flags: protocol.SubFlagRejoin, MemberID: p.sub.MemberID}
	var b []byte
	c.eventually("the member is back", func() (ok bool) {
		var err error
		b, err = again.ask(protocol.OpSub, sub.AppendFrame(nil))
		return err == nil
	})
	if err := again.sub.Decode(b); err != nil {
		t.Fatal(err)
	}
	if got := read(again); got != attempts {
		t.Errorf("the messages come with %d attempts, they had %d", got, attempts)
	}
}
