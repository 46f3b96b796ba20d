package txn_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/delivery"
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/txn"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal"
)

const rigTopic = 1

// rig runs one delivery loop with a fake coordinator and journal, and has a producer's connection.
type rig struct {
	*conn
	t      *testing.T
	s      *delivery.Service
	txns   *txn.Service
	j      *journal
	meta   *metadata.State
	topics *port.RegistryHolder
	pool   *ring.Pool
	now    time.Duration
	wallMs uint64
	epoch  wal.Epoch
	conns  uint64
	// wantsPause says that the loop wants a pause, and noTopics why no topic can be created.
	wantsPause bool
	noTopics   error
}

// journal queues writes until the test commits or refuses them.
type journal struct {
	port.Log   // for the methods that transactions do not cause
	port.Store // likewise
	queued     []*port.Write
	messages   []port.WriteMessage // of the committed writes
	records    []wal.Record        // the committed ledger
	rounds     wal.RoundNumber
}

func (*journal) Flush()                                             {}
func (*journal) SaveSnapshot(int, wal.SnapshotKind, uint64, []byte) {}

func (j *journal) ProposeWrite(_ int, w *port.Write) bool {
	j.queued = append(j.queued, w)
	return true
}

func (j *journal) refuseFirst(r *port.Refusal) {
	j.queued[0].Refuse(r)
	j.queued = j.queued[1:]
}

func newRig(t *testing.T) *rig {
	x := &rig{
		t: t, j: new(journal), meta: metadata.NewState(), pool: ring.NewPool(1 << 30),
		topics: port.NewRegistryHolder(func() (id [16]byte) { return id }, func(uint16) uint64 { return 0 }),
		now:    time.Second, wallMs: 1_700_000_000_000, epoch: 4,
	}
	x.apply(&metadata.FeatureLevel{Level: 2})
	x.apply(&metadata.TopicCreated{Topic: rigTopic, Partitions: 1, Name: "t"})
	x.conn = x.connect()
	x.crash()
	return x
}

func (x *rig) apply(m metadata.Mutation) {
	if err := x.meta.Apply(x.meta.MutationID()+1, 1, m); err != nil {
		x.t.Fatal(err)
	}
	x.topics.Load(x.meta)
}

// crash loses what is not committed, and starts a new service in the next epoch.
func (x *rig) crash() {
	log := slog.New(slog.DiscardHandler)
	x.j.queued = nil
	x.epoch++
	x.s = delivery.New(delivery.Config{
		Host: x, Topics: x.topics, Journals: x.j, Store: x.j, Logger: log, Sleepers: []port.Sleeper{x},
		Clock: &delivery.Clock{
			Monotonic: func() time.Duration { return x.now }, WallMs: func() uint64 { return x.wallMs }, Logger: log,
		},
		JournalOf: func(uint16, uint16) int { return 0 }, MaxOpenMessages: ledger.DefaultMaxOpen, TailCacheBytes: 64 << 20,
	})
	x.txns = x.s.NativeTransactions()
	x.paused(func() {
		x.s.SetState(delivery.State{Epoch: x.epoch})
		for i := range x.j.records {
			if err := x.s.ReplayLedgerRecord(0, &x.j.records[i]); err != nil {
				x.t.Fatal(err)
			}
		}
		x.s.FinishRecovery()
	})
}

func (x *rig) paused(do func()) {
	x.s.Pause()
	defer x.s.Resume(false)
	do()
}

// turn takes turns until nothing is due.
func (x *rig) turn() {
	for range 1000 {
		next := x.s.Loops()[0].Step()
		if x.wantsPause {
			x.wantsPause = false
			x.paused(x.s.RunPauseRequests)
		} else if next > x.now {
			return
		}
	}
	x.t.Fatal("the loop is never done")
}

func (x *rig) pass(d time.Duration) {
	x.now += d
	x.wallMs += uint64(d.Milliseconds())
	x.turn()
}

// commit commits the queued writes in one round. Messages are numbered in order.
func (x *rig) commit() {
	j, first := x.j, len(x.j.records)
	for _, w := range j.queued {
		for _, m := range w.Messages {
			j.messages = append(j.messages, m)
			if m.SequenceOffset != 0 {
				binary.BigEndian.PutUint64(w.Changes.Bytes()[m.SequenceOffset:], uint64(len(j.messages)))
			}
		}
		j.records = append(j.records, wal.Record{
			Sequence: wal.Sequence(len(j.records) + 1), LeaderEpoch: x.epoch, ProducerSeq: w.ProposalID(),
			Value: slices.Clone(w.Changes.Bytes()),
		})
	}
	j.queued = nil
	j.rounds++
	run := wal.TestRun{Stream: wal.StreamID{Kind: wal.Ledger}, Records: j.records[first:]}
	x.s.Loops()[0].CommitRound(wal.NewTestRound(x.pool, x.epoch, j.rounds, run))
	x.turn()
}

// writeOnce commits the writes of the next turns, and reports whether there were any.
func (x *rig) writeOnce() bool {
	x.turn()
	x.turn()
	wrote := len(x.j.queued) > 0
	if wrote {
		x.commit()
	}
	return wrote
}

func (x *rig) settle() {
	for x.writeOnce() {
	}
}

// The rig is the service's Host and Sleeper.

func (*rig) JournalIncarnation(int, uint16) uint64    { return 0 }
func (x *rig) RequestPause()                          { x.wantsPause = true }
func (x *rig) QueueFinishedRead(*wal.ReadRequest)     { x.t.Error("something was read") }
func (x *rig) ReportFailure(text string)              { x.t.Error(text) }
func (x *rig) ReportFollowerFailure(_ int, err error) { x.t.Error(err) }
func (x *rig) Meta() *metadata.State                  { return x.meta }
func (*rig) CheckWritable() error                     { return nil }
func (*rig) Wake()                                    {}
func (*rig) Sleep(time.Duration)                      {}

func (x *rig) EnsureTopic(name string, partitions uint16, done func(uint16, error)) {
	if x.noTopics != nil {
		done(0, x.noTopics)
		return
	}
	if x.meta.TopicByName(name) == nil {
		x.apply(&metadata.TopicCreated{Topic: x.meta.LastTopic() + 1, Partitions: partitions, Name: name})
	}
	done(x.meta.TopicByName(name).ID, nil)
}

// conn is a connection that keeps the responses and checks that it is sent.
type conn struct {
	port.Client // for the methods that transactions do not call
	rig         *rig
	id, req     uint64
	answers     map[uint64][]byte // by request
	checks      []protocol.TxCheck
}

func (x *rig) connect() *conn {
	x.conns++
	return &conn{rig: x, id: x.conns, answers: map[uint64][]byte{}}
}

func (c *conn) ID() uint64                            { return c.id }
func (*conn) Outstanding() int                        { return 0 }
func (*conn) Flush()                                  {}
func (c *conn) CompleteLast(req uint64, frame []byte) { c.Complete(req, frame) }

func (c *conn) Complete(req uint64, frame []byte) {
	if c.answers[req] != nil {
		c.rig.t.Fatalf("request %d is answered twice", req)
	}
	c.answers[req] = bytes.Clone(frame)
}

func (c *conn) Push(frame []byte) {
	var m protocol.TxCheck
	if err := m.Decode(bytes.Clone(frame[protocol.HeaderSize:])); err != nil {
		c.rig.t.Fatal(err)
	}
	c.checks = append(c.checks, m)
}

// ask sends a request and returns its number.
func (c *conn) ask(m interface{ AppendFrame([]byte) []byte }) uint64 {
	frame := m.AppendFrame(nil)
	c.req++
	r := &port.Request{Client: c, Req: c.req, Op: protocol.Op(frame[protocol.LengthSize])}
	c.rig.paused(func() { c.rig.s.HandleRequest(r, frame[protocol.HeaderSize:]) })
	return c.req
}

var errNoAnswer = errors.New("not answered")

// answer returns the response to a request: nil for OK.
func (c *conn) answer(req uint64) error {
	if c.answers[req] == nil {
		return errNoAnswer
	}
	op, payload, _, err := protocol.ParseFrame(c.answers[req])
	if err != nil || op != protocol.OpErr {
		return err
	}
	var e protocol.ErrFrame
	if err := e.Decode(payload); err != nil {
		return err
	}
	return e.Err()
}

func (c *conn) wantAnswer(req uint64, want error) {
	c.rig.t.Helper()
	if got := c.answer(req); !errors.Is(got, want) {
		c.rig.t.Fatalf("request %d was answered with %v, want %v", req, got, want)
	}
}

// result decodes the OK to a request.
func (c *conn) result(req uint64, into interface{ Decode([]byte) error }) {
	c.rig.t.Helper()
	c.wantAnswer(req, nil)
	var ok protocol.OKFrame
	if err := errors.Join(ok.Decode(c.answers[req][protocol.HeaderSize:]), into.Decode(ok.Result)); err != nil {
		c.rig.t.Fatal(err)
	}
}
