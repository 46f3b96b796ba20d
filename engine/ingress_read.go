package engine

import (
	"context"
	"math"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/protocol"
)

// Read is a FETCH whose outcome is reported as values. It belongs to the engine from Ingress.Read until its Sink is called.
type Read struct {
	Topic     *coord.Topic
	Partition uint16
	// From is the first sequence wanted. MaxBytes bounds the records after the first one.
	From     uint64
	MaxBytes int
	// Wait is how long to wait for From to be committed. The broker may wait less.
	Wait time.Duration
	Sink ReadSink

	// Records holds whole stored records, valid until Release.
	Records []byte
	Result  protocol.FetchResult
	// Code is 0 unless the read failed.
	Code protocol.ErrorCode

	reply decodedReply
}

// ReadSink receives finished Reads, on any goroutine and possibly before Ingress.Read returns. It must not block.
type ReadSink interface{ ReadDone(*Read) }

// Read queues r for the partition's delivery loop.
func (in *Ingress) Read(r *Read) {
	r.reply = decodedReply{to: r}
	m := protocol.Fetch{
		TopicID: uint32(r.Topic.ID), Incarnation: r.Topic.Incarnation, Partition: r.Partition, Position: r.From,
		MaxBytes: uint32(r.MaxBytes), WaitMs: uint16(min(r.Wait.Milliseconds(), math.MaxUint16)),
	}
	in.scratch = m.AppendFrame(in.scratch[:0])
	in.Request(&r.reply, 0, protocol.OpFetch, in.scratch[protocol.HeaderSize:])
}

// Release gives back the memory of Records. It may be called more than once.
func (r *Read) Release() {
	if r.reply.owner != nil {
		r.reply.owner.Release()
	}
	r.Records, r.reply.records, r.reply.owner = nil, nil, nil
}

func (r *Read) replied(result []byte, err error) {
	if r.Records, r.Code = r.reply.records, 0; err == nil {
		err = r.Result.Decode(result)
	}
	if err != nil {
		r.Code, _ = protocol.CodeOf(err)
	}
	r.Sink.ReadDone(r)
}

// Declare carries out a DECLARE of a topic and waits for its commit. A refusal is a *protocol.Error. If ctx ends first, the change may
// still take effect.
func (e *Engine) Declare(ctx context.Context, m *protocol.Declare) (protocol.DeclareResult, error) {
	d, in := &declared{done: make(chan struct{})}, e.NewIngress()
	in.Request(&decodedReply{to: d}, 0, protocol.OpDeclare, m.AppendFrame(nil)[protocol.HeaderSize:])
	if in.Flush() {
		in.Lend()
	}
	select {
	case <-d.done:
		return d.result, d.err
	case <-ctx.Done():
		return protocol.DeclareResult{}, ctx.Err()
	}
}

type declared struct {
	result protocol.DeclareResult
	err    error
	done   chan struct{}
}

func (d *declared) replied(result []byte, err error) {
	if d.err = err; err == nil {
		d.err = d.result.Decode(result)
	}
	close(d.done)
}

// decodedReply stands in for a connection during one request, and decodes the response. It implements coord.Client.
type decodedReply struct {
	to interface {
		replied(result []byte, err error)
	}
	records []byte
	owner   coord.Releaser
}

// ID is the same for all, because they have no subscriptions: the coordinator keeps one session for them, which never has to be closed.
func (*decodedReply) ID() uint64   { return math.MaxUint64 }
func (*decodedReply) Addr() string { return "internal" }

func (d *decodedReply) Complete(_ uint64, frame []byte) {
	payload := frame[protocol.HeaderSize:]
	if protocol.Op(frame[protocol.LengthSize]) == protocol.OpOK {
		var ok protocol.OKFrame
		err := ok.Decode(payload)
		d.to.replied(ok.Result, err)
		return
	}
	var refusal protocol.ErrFrame
	if err := refusal.Decode(payload); err != nil {
		d.to.replied(nil, err)
		return
	}
	d.to.replied(nil, refusal.Err())
}

func (d *decodedReply) CompleteLast(req uint64, frame []byte)        { d.Complete(req, frame) }
func (d *decodedReply) CompleteRun(req uint64, frames []byte, _ int) { d.Complete(req, frames) }

func (d *decodedReply) PushValue(_, records []byte, owner coord.Releaser) {
	d.records, d.owner = records, owner
}

// The rest concerns subscriptions and sockets.

func (*decodedReply) Push([]byte)                                  {}
func (*decodedReply) PushOwned(_ []byte, owner coord.Releaser)     { owner.Release() }
func (*decodedReply) Flush()                                       {}
func (*decodedReply) Outstanding() int                             { return 0 }
func (*decodedReply) Pulls() *atomic.Int32                         { return new(atomic.Int32) }
func (*decodedReply) Shut(protocol.ErrorCode, protocol.Op, string) {}
