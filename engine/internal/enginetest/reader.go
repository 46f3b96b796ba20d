package enginetest

import (
	"bytes"
	"encoding/binary"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/deadletter"
	"github.com/mortarmq/mortarmq/protocol"
)

// Confirmation decodes a NOTICE and returns it with the frame that confirms it.
func Confirmation(t testing.TB, payload []byte) (m protocol.Notice, frame []byte) {
	t.Helper()
	if err := m.Decode(payload); err != nil {
		t.Fatal(err)
	}
	return m, (&protocol.ControlAck{
		NoticeID: m.NoticeID, Kind: m.Kind, GroupID: m.GroupID, MembershipEpoch: m.MembershipEpoch,
		AssignmentEpoch: m.AssignmentEpoch, OwnershipEpoch: m.OwnershipEpoch,
	}).AppendFrame(nil)
}

// Reader is a group's only consumer, in STREAM mode, driven by the test.
type Reader struct {
	*Peer
	Sub    protocol.SubResult
	Parsed int
}

func (p *Peer) Subscribe(group string, topic uint16) *Reader { return p.Rejoin(group, topic, 0) }

// Rejoin comes back as a member, whose partitions nobody else gets so soon; 0 is a new one.
func (p *Peer) Rejoin(group string, topic uint16, member uint64) *Reader {
	p.T.Helper()
	req := p.Client.NextRequest()
	m := protocol.Sub{Group: []byte(group), TopicID: topic, Partition: protocol.AnyPartition, CreditCount: 65535, CreditBytes: 64 << 20, Flags: protocol.SubFlagStream}
	if member != 0 {
		m.Flags |= protocol.SubFlagRejoin
		m.MemberID = member
	}
	p.Ingress.Request(p.Client, req, protocol.OpSub, PayloadOf(m.AppendFrame(nil)))
	Flush(p.Ingress)
	b, err := p.Client.Answer(p.T, req)
	if err != nil {
		p.T.Fatalf("SUB: %v", err)
	}
	r := &Reader{Peer: p}
	if err := r.Sub.Decode(b); err != nil {
		p.T.Fatal(err)
	}
	r.Heartbeats()
	return r
}

// Heartbeats keeps the member alive while the test waits, for the end of an earlier member's session for example.
func (r *Reader) Heartbeats() {
	stop := make(chan struct{})
	r.T.Cleanup(func() { close(stop) })
	in := r.Engine.NewIngress() // an Ingress belongs to one goroutine
	m := protocol.Heartbeat{SubscriptionID: r.Sub.SubscriptionID, MemberID: r.Sub.MemberID,
		MembershipEpoch: r.Sub.MembershipEpoch, AssignmentEpoch: r.Sub.AssignmentEpoch}
	payload := PayloadOf(m.AppendFrame(nil))
	go func() {
		for {
			select {
			case <-stop:
				return
			case <-time.After(time.Second):
				in.Request(r.Client, r.Client.NextRequest(), protocol.OpHeartbeat, payload)
				Flush(in)
			}
		}
	}()
}

// Next waits for the next pushed message, confirming notices on the way.
func (r *Reader) Next() protocol.Msg {
	r.T.Helper()
	for {
		r.Client.Mu.Lock()
		for len(r.Client.Pushed) == r.Parsed {
			r.Client.changed.Wait()
		}
		op, payload, n, err := protocol.ParseFrame(r.Client.Pushed[r.Parsed:])
		r.Client.Mu.Unlock()
		if err != nil || n == 0 {
			r.T.Fatalf("pushed bytes are no frame: %v", err)
		}
		r.Parsed += n
		switch op {
		case protocol.OpMsg:
			var m protocol.Msg
			if err := m.Decode(payload); err != nil {
				r.T.Fatal(err)
			}
			return m
		case protocol.OpNotice:
			_, confirm := Confirmation(r.T, payload)
			r.Ingress.Request(r.Client, r.Client.NextRequest(), protocol.OpControlAck, PayloadOf(confirm))
			Flush(r.Ingress)
		default:
			r.T.Fatalf("%v was pushed", op)
		}
	}
}

func (r *Reader) Ack(m *protocol.Msg) error {
	req := r.Client.NextRequest()
	a := protocol.Ack{SubscriptionID: m.SubscriptionID, TopicID: m.TopicID, Partition: m.Partition, Sequence: m.Sequence,
		DeliveryID: m.DeliveryID, OwnershipEpoch: m.OwnershipEpoch}
	r.Ingress.Request(r.Client, req, protocol.OpAck, PayloadOf(a.AppendFrame(nil)))
	Flush(r.Ingress)
	_, err := r.Client.Answer(r.T, req)
	return err
}

func (r *Reader) Reject(m *protocol.Msg) error {
	r.T.Helper()
	req := r.Client.NextRequest()
	a := protocol.Nack{SubscriptionID: m.SubscriptionID, TopicID: m.TopicID, Partition: m.Partition, Sequence: m.Sequence,
		DeliveryID: m.DeliveryID, OwnershipEpoch: m.OwnershipEpoch, Reason: protocol.NackReject}
	r.Ingress.Request(r.Client, req, protocol.OpNack, PayloadOf(a.AppendFrame(nil)))
	Flush(r.Ingress)
	_, err := r.Client.Answer(r.T, req)
	return err
}

// WantDeadLetter decodes a dead letter and compares it with what was published.
func (r *Reader) WantDeadLetter(want *protocol.Pub, seq uint64) protocol.Msg {
	r.T.Helper()
	m := r.Next()
	var e deadletter.Envelope
	value, err := e.Decode(m.Value)
	if err != nil {
		r.T.Fatal(err)
	}
	if !bytes.Equal(value, want.Value) || !bytes.Equal(m.Key, want.Key) || e.TopicID != want.TopicID || e.Sequence != seq ||
		e.ProducerID != want.ProducerID || e.ProducerSeq != want.ProducerSeq || e.Reason != deadletter.ReasonRejected || e.Attempts != 1 {
		r.T.Fatalf("the letter says %+v, key %.20q, %d bytes", e, m.Key, len(value))
	}
	return m
}

// SortedLatencies receives n messages whose values say how long after start they were sent.
func (r *Reader) SortedLatencies(n int, start time.Time) (times []time.Duration) {
	for range n {
		m := r.Next()
		times = append(times, time.Since(start)-time.Duration(binary.BigEndian.Uint64(m.Value)))
		r.Post((&protocol.Ack{
			SubscriptionID: m.SubscriptionID, TopicID: m.TopicID, Sequence: m.Sequence, DeliveryID: m.DeliveryID,
			OwnershipEpoch: m.OwnershipEpoch,
		}).AppendFrame(nil))
	}
	slices.Sort(times)
	return times
}

// NextPush waits for a pushed frame other than a notice.
func (r *Reader) NextPush(into interface{ Decode([]byte) error }) {
	for {
		r.Client.Mu.Lock()
		for len(r.Client.Pushed) == r.Parsed {
			r.Client.changed.Wait()
		}
		op, payload, n, _ := protocol.ParseFrameV2(r.Client.Pushed[r.Parsed:])
		r.Client.Mu.Unlock()
		r.Parsed += n
		if op != protocol.OpNotice {
			if err := into.Decode(payload); err != nil {
				r.T.Fatalf("%v: %v", op, err)
			}
			return
		}
		_, confirm := Confirmation(r.T, payload)
		r.Post(confirm)
	}
}

func (r *Reader) Consume(want string) {
	r.T.Helper()
	m := r.Next()
	if err := r.Ack(&m); err != nil || string(m.Value) != want {
		r.T.Fatalf("got %q, want %q; its ACK got %v", m.Value, want, err)
	}
}
