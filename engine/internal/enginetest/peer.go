package enginetest

import (
	"encoding/binary"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

// Peer drives an engine the way one event loop would.
type Peer struct {
	T       testing.TB
	Engine  *engine.Engine
	Ingress *engine.Ingress
	Client  *Client
}

// NewPeer returns a peer with a connection of its own.
func NewPeer(t testing.TB, e *engine.Engine) *Peer {
	return &Peer{T: t, Engine: e, Ingress: e.NewIngress(), Client: NewClient()}
}

// PayloadOf strips length and op from a request frame.
func PayloadOf(frame []byte) []byte { return frame[5:] }

// Declare creates or finds a topic.
func (p *Peer) Declare(name string, partitions uint16) protocol.DeclareResult {
	p.T.Helper()
	req := p.Client.NextRequest()
	d := protocol.Declare{Topic: []byte(name), Partitions: partitions}
	p.Ingress.Request(p.Client, req, protocol.OpDeclare, PayloadOf(d.AppendFrame(nil)))
	Flush(p.Ingress)
	b, err := p.Client.Answer(p.T, req)
	if err != nil {
		p.T.Fatalf("DECLARE %s: %v", name, err)
	}
	var res protocol.DeclareResult
	if err := res.Decode(b); err != nil {
		p.T.Fatal(err)
	}
	return res
}

// Send queues a publish until the next Flush, and returns its request number.
func (p *Peer) Send(m protocol.Pub) uint64 {
	req := p.Client.NextRequest()
	p.Ingress.Publish(p.Client, req, &m)
	return req
}

// Result waits for the response to a publish.
func (p *Peer) Result(req uint64) (protocol.PubResult, error) {
	p.T.Helper()
	b, err := p.Client.Answer(p.T, req)
	if err != nil {
		return protocol.PubResult{}, err
	}
	var res protocol.PubResult
	if err := res.Decode(b); err != nil {
		p.T.Fatal(err)
	}
	return res, nil
}

// Flush submits an Ingress's requests, as an event loop does.
func Flush(in interface {
	Flush() (lend bool)
	Lend()
}) {
	if in.Flush() {
		in.Lend()
	}
}

// PublishUntilRefused continues after from messages until a publish is refused, and returns the new total.
func (p *Peer) PublishUntilRefused(topic uint16, from int) (acked int, err error) {
	p.T.Helper()
	for acked = from; err == nil; {
		var n int
		n, err = p.PublishN(topic, acked, 1)
		acked += n
	}
	return acked, err
}

// PublishN sends n plain publishes with increasing values, a few at a time, and returns how many were acknowledged
// before the first error, and that error.
func (p *Peer) PublishN(topic uint16, from, n int) (acked int, err error) {
	p.T.Helper()
	for acked < n {
		var reqs []uint64
		for i := range min(16, n-acked) {
			reqs = append(reqs, p.Send(protocol.Pub{TopicID: topic, Value: binary.BigEndian.AppendUint64(make([]byte, 1016), uint64(from+acked+i))}))
		}
		Flush(p.Ingress)
		var first error
		for _, req := range reqs {
			if _, err := p.Result(req); err != nil {
				first = errors.Join(first, err)
			} else if first != nil {
				p.T.Fatal("a publish was acknowledged behind one that failed")
			} else {
				acked++
			}
		}
		if first != nil {
			return acked, first
		}
	}
	return acked, nil
}

// ErrorCode returns the protocol's code of err, or 0.
func ErrorCode(err error) protocol.ErrorCode {
	c, _ := protocol.CodeOf(err)
	return c
}

type releaseCounter struct{ atomic.Int32 }

func (c *releaseCounter) Release() { c.Add(1) }

func (p *Peer) Lookup(name string) (protocol.DeclareResult, error) {
	p.T.Helper()
	req := p.Client.NextRequest()
	d := protocol.Declare{Topic: []byte(name), Flags: protocol.DeclareFlagLookup}
	p.Ingress.Request(p.Client, req, protocol.OpDeclare, PayloadOf(d.AppendFrame(nil)))
	Flush(p.Ingress)
	var res protocol.DeclareResult
	b, err := p.Client.Answer(p.T, req)
	if err != nil {
		return res, err
	}
	return res, res.Decode(b)
}

// RemoveTopic deletes a topic.
func (p *Peer) RemoveTopic(name string) {
	p.T.Helper()
	req := p.Client.NextRequest()
	del := protocol.Declare{Topic: []byte(name), Flags: protocol.DeclareFlagDelete}
	p.Ingress.Request(p.Client, req, protocol.OpDeclare, PayloadOf(del.AppendFrame(nil)))
	Flush(p.Ingress)
	if _, err := p.Client.Answer(p.T, req); err != nil {
		p.T.Fatalf("deleting %s: %v", name, err)
	}
}

// PublishBatch also checks that the batch's memory has been released once by the end of the test.
func (p *Peer) PublishBatch(m *protocol.PubBatch) (protocol.PubResult, error) {
	req, own := p.Client.NextRequest(), new(releaseCounter)
	p.T.Cleanup(func() {
		if n := own.Load(); n != 1 {
			p.T.Errorf("request %d was released %d times", req, n)
		}
	})
	p.Ingress.PublishBatch(p.Client, req, m, own)
	Flush(p.Ingress)
	return p.Result(req)
}

// PublishOne publishes a message and waits for its response.
func (p *Peer) PublishOne(topic uint16, producer, seq uint64) {
	p.T.Helper()
	req := p.Send(protocol.Pub{TopicID: topic, ProducerID: producer, ProducerSeq: seq, Value: binary.BigEndian.AppendUint64(nil, seq)})
	Flush(p.Ingress)
	if _, err := p.Result(req); err != nil {
		p.T.Errorf("publish %d of producer %d: %v", seq, producer, err)
	}
}

func (p *Peer) WantResponse(req uint64, want error) {
	p.T.Helper()
	if _, err := p.Client.Answer(p.T, req); !errors.Is(err, want) {
		p.T.Fatalf("got %v, want %v", err, want)
	}
}

// Post sends a request without waiting for the response.
func (p *Peer) Post(frame []byte) uint64 {
	req := p.Client.NextRequest()
	p.Ingress.Request(p.Client, req, protocol.Op(frame[4]), PayloadOf(frame))
	Flush(p.Ingress)
	return req
}

func (p *Peer) DecodeAnswer(req uint64, into interface{ Decode([]byte) error }) {
	p.T.Helper()
	b, err := p.Client.Answer(p.T, req)
	if err = errors.Join(err, into.Decode(b)); err != nil {
		p.T.Fatal(err)
	}
}

func (p *Peer) MustPublish(m protocol.Pub) protocol.PubResult {
	p.T.Helper()
	req := p.Send(m)
	Flush(p.Ingress)
	res, err := p.Result(req)
	if err != nil {
		p.T.Fatal(err)
	}
	return res
}

func (p *Peer) HasResponse(req uint64) bool {
	p.Client.Mu.Lock()
	defer p.Client.Mu.Unlock()
	return p.Client.Answers[req] != nil
}

// PurgeBefore purges partition 0 of the topic t, and returns the number of removed messages and the new start.
func (p *Peer) PurgeBefore(before uint64) (messages, start uint64) {
	p.T.Helper()
	var result protocol.BoundedPurgeResult
	p.DecodeAnswer(p.Post((&protocol.Declare{
		Topic: []byte("t"), Flags: protocol.DeclareFlagPurge | protocol.DeclareFlagBounds,
		Bounds: []protocol.PurgeBound{{Before: before}},
	}).AppendFrame(nil)), &result)
	return result.Messages, result.Starts[0].Before
}

// DeclareWithRetry sends a DECLARE until the broker no longer asks for a retry.
func (p *Peer) DeclareWithRetry(d protocol.Declare) (result []byte, err error) {
	p.T.Helper()
	await.True(p.T, "the DECLARE meets no backpressure", func() bool {
		result, err = p.Client.Answer(p.T, p.Post(d.AppendFrame(nil)))
		return !errors.Is(err, protocol.CodeBackpressure)
	})
	return result, err
}

// FillNew creates a topic and publishes its name n times, always as the same producer.
func (p *Peer) FillNew(name string, n uint64) uint16 {
	p.T.Helper()
	if _, err := p.DeclareWithRetry(protocol.Declare{Topic: []byte(name), Partitions: 1}); err != nil {
		p.T.Fatalf("creating %s: %v", name, err)
	}
	id := p.Declare(name, 1).TopicID
	for seq := uint64(1); seq <= n; seq++ {
		req := p.Send(protocol.Pub{TopicID: id, ProducerID: 7, ProducerSeq: seq, Value: []byte(name)})
		Flush(p.Ingress)
		if res, err := p.Result(req); err != nil || res.Sequence != seq || res.Flags != 0 {
			p.T.Fatalf("publish %d to %s: %+v, %v", seq, name, res, err)
		}
	}
	return id
}

// TraceState returns the state of a message of partition 0 for the topic's only group.
func (p *Peer) TraceState(topic uint16, seq uint64) protocol.TraceState {
	p.T.Helper()
	req := p.Client.NextRequest()
	m := protocol.Trace{TopicID: uint32(topic), Incarnation: protocol.UnknownIncarnation, Sequence: seq}
	p.Ingress.Request(p.Client, req, protocol.OpTrace, PayloadOf(m.AppendFrame(nil)))
	Flush(p.Ingress)
	b, err := p.Client.Answer(p.T, req)
	if err != nil {
		p.T.Fatal(err)
	}
	var res protocol.TraceResult
	if err := res.Decode(b); err != nil || len(res.Groups) != 1 {
		p.T.Fatalf("TRACE returned %+v, %v; want one group", res, err)
	}
	return res.Groups[0].State
}
