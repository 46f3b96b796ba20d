package coord

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal"
)

// stubClient keeps what the coordinator sends it. It is used on one goroutine.
type stubClient struct {
	id      uint64
	answers map[uint64]string // rendered, by request
	pushed  []protocol.Notice
	msgs    []protocol.Msg
	order   []string // answers and notices as they came
	flushes int
	shut    protocol.ErrorCode
	last    string // the answer that closes the connection, rendered
	pulls   atomic.Int32
	next    uint64
	follows bool

	declareFlags map[uint64]uint16 // by request; they determine the type of a DECLARE's result
}

// request returns a batch that holds the client's next request.
func (c *stubClient) request(op protocol.Op, payload []byte) *port.Batch {
	c.next++
	var m protocol.Declare
	if op == protocol.OpDeclare && m.Decode(payload) == nil {
		if c.declareFlags == nil {
			c.declareFlags = map[uint64]uint16{}
		}
		c.declareFlags[c.next] = m.Flags
	}
	batch := port.GetBatch()
	batch.Add(c, c.next, op, payload)
	return batch
}

func (c *stubClient) FollowsRoutes() bool { return c.follows }

func (c *stubClient) ID() uint64 { return c.id }

func (c *stubClient) Complete(req uint64, frame []byte) {
	if old, twice := c.answers[req]; twice {
		panic(fmt.Sprintf("request %d is answered twice: %s", req, old))
	}
	text := render(frame, c.declareFlags[req])
	c.answers[req] = text
	c.order = append(c.order, text)
}

func (c *stubClient) Push(frames []byte) {
	for len(frames) > 0 {
		op, payload, n, err := protocol.ParseFrameV2(frames)
		if err != nil {
			panic(err)
		}
		frames = frames[n:]
		if op == protocol.OpMsg {
			var m protocol.Msg
			if err := m.Decode(bytes.Clone(payload)); err != nil {
				panic(err)
			}
			c.msgs = append(c.msgs, m)
		}
		if op != protocol.OpNotice {
			c.order = append(c.order, op.String())
			continue
		}
		var m protocol.Notice
		if err := m.Decode(payload); err != nil {
			panic(err)
		}
		c.pushed = append(c.pushed, m)
		c.order = append(c.order, fmt.Sprintf("NOTICE %d p%d", m.Kind, m.Partition))
	}
}

func (c *stubClient) PushOwned(frames []byte, owner port.Releaser) { c.Push(frames); owner.Release() }
func (c *stubClient) PushValue(head, value []byte, owner port.Releaser) {
	c.Push(append(head[:len(head):len(head)], value...))
	owner.Release()
}
func (c *stubClient) Flush()                                       { c.flushes++ }
func (c *stubClient) Outstanding() int                             { return 0 }
func (c *stubClient) Addr() string                                 { return fmt.Sprint("client:", c.ID()) }
func (c *stubClient) Pulls() *atomic.Int32                         { return &c.pulls }
func (c *stubClient) CompleteRun(req uint64, frames []byte, _ int) { c.Complete(req, frames) }
func (c *stubClient) CompleteLast(req uint64, frame []byte) {
	c.Complete(req, frame)
	c.last = c.answers[req]
}
func (c *stubClient) Shut(code protocol.ErrorCode, _ protocol.Op, _ string) { c.shut = code }

// render makes an answer frame readable.
func render(frame []byte, declareFlags uint16) string {
	op, payload, n, err := protocol.ParseFrameV2(frame)
	if err != nil || n != len(frame) {
		panic(fmt.Sprintf("bad frame %x: %v", frame, err))
	}
	if op == protocol.OpErr {
		var m protocol.ErrFrame
		if err := m.Decode(payload); err != nil {
			panic(err)
		}
		return fmt.Sprintf("ERR 0x%04X %s", uint16(m.Code), m.Message)
	}
	var m protocol.OKFrame
	if err := m.Decode(payload); err != nil {
		panic(err)
	}
	switch m.RequestOp {
	case protocol.OpDeclare:
		return renderDeclare(m.Result, declareFlags)
	case protocol.OpSub:
		var r protocol.SubResult
		if err := r.Decode(m.Result); err != nil {
			panic(err)
		}
		return fmt.Sprintf("OK SUB sub=%d member=%x epochs=%d/%d", r.SubscriptionID, r.MemberID, r.MembershipEpoch, r.AssignmentEpoch)
	default:
		return "OK " + m.RequestOp.String()
	}
}

// renderDeclare formats the result of a DECLARE. It panics unless the result has the type that the flags ask for.
func renderDeclare(encoded []byte, flags uint16) string {
	var result interface{ Decode([]byte) error }
	switch {
	case flags&protocol.DeclareFlagFinalize != 0:
		result = &protocol.FinalizeResult{}
	case flags&protocol.DeclareFlagIncarnation != 0:
		result = &protocol.IncarnationResult{}
	case flags&protocol.DeclareFlagLocate != 0:
		result = &protocol.LocateResult{}
	case flags&protocol.DeclareFlagReset != 0:
		result = &protocol.ResetResult{}
	case flags&protocol.DeclareFlagDescribe != 0:
		result = &protocol.DescribeResult{}
	case flags&protocol.DeclareFlagGrow != 0:
		result = &protocol.GrowResult{}
	case flags&protocol.DeclareFlagBounds != 0:
		result = &protocol.BoundedPurgeResult{}
	case flags&protocol.DeclareFlagPurge != 0:
		result = &protocol.PurgeResult{}
	default:
		result = &protocol.DeclareResult{}
	}
	if err := result.Decode(encoded); err != nil {
		panic(fmt.Sprintf("DECLARE with flags %#04x: %v", flags, err))
	}
	switch r := result.(type) {
	case *protocol.DeclareResult:
		return fmt.Sprintf("OK DECLARE id=%d parts=%d existed=%t", r.TopicID, r.Partitions, r.Existed)
	case *protocol.ResetResult:
		return fmt.Sprintf("OK RESET %v", r.Positions)
	default:
		return fmt.Sprintf("OK %T %+v", r, r)
	}
}

// stubLog keeps what is proposed until the bench commits it.
type stubLog struct {
	pending []wal.Record
	ledger  []wal.Record
	fail    error
	failAt  int // fail the n-th proposal from now on; 0: by fail alone

	messages memoryLog
}

func (l *stubLog) ProposeMetadata(proposal uint64, value []byte) error {
	if l.failAt > 0 {
		l.failAt--
		if l.failAt == 0 {
			l.fail = errors.New("the disk is on fire")
		}
	}
	if l.fail != nil {
		return l.fail
	}
	l.pending = append(l.pending, wal.Record{ProducerSeq: proposal, Value: append([]byte(nil), value...)})
	return nil
}

func (l *stubLog) Flush() {}

func (l *stubLog) ProposeMessage(topic, partition uint16, id uint64, key, head, value []byte) error {
	return l.ProposeRecord(topic, partition, id, &wal.Record{Key: key, Value: slices.Concat(head, value)})
}

func (l *stubLog) ProposeRecord(topic, partition uint16, _ uint64, rec *wal.Record) error {
	l.messages.add(topic, partition, *rec)
	return nil
}

func (l *stubLog) ProposeWrite(journal int, w *port.Write) bool {
	for _, m := range w.Messages {
		if seq := l.messages.add(m.Topic, m.Partition, m.Record); m.SequenceOffset != 0 {
			binary.BigEndian.PutUint64(w.Changes.Bytes()[m.SequenceOffset:], uint64(seq))
		}
	}
	return l.ProposeLedger(journal, w.ProposalID(), w.Changes.Bytes()) == nil
}

func (l *stubLog) ProposeLedger(_ int, proposal uint64, value []byte) error {
	l.ledger = append(l.ledger, wal.Record{ProducerSeq: proposal, Value: append([]byte(nil), value...)})
	return nil
}

type stubStore struct {
	snapshots []string // "kind@position"
	data      []byte
	dropped   []uint16
	expiries  []*wal.Expiry
	trimmed   []string
}

func (s *stubStore) Read(int, *wal.ReadRequest) {}
func (s *stubStore) SaveSnapshot(_ int, kind wal.SnapshotKind, position uint64, data []byte) {
	s.snapshots = append(s.snapshots, fmt.Sprintf("%d@%d", kind, position))
	s.data = data
}
func (s *stubStore) DropTopic(topic uint16)      { s.dropped = append(s.dropped, topic) }
func (s *stubStore) Expire(_ int, e *wal.Expiry) { s.expiries = append(s.expiries, e) }
func (s *stubStore) Trim(topic, partition uint16, first wal.Sequence) {
	s.trimmed = append(s.trimmed, fmt.Sprintf("%d/%d from %d", topic, partition, first))
}

// swappedStore lets a test replace the store of a running coordinator.
type swappedStore struct{ port.Store }

// stubDelivery records the calls of the coordinator.
type stubDelivery struct {
	calls    []string
	starting bool     // groups have not started yet
	groups   []uint16 // ids that a ledger has cursors of
}

func (d *stubDelivery) IsGroupIDInUse(group uint16) bool { return slices.Contains(d.groups, group) }

func (d *stubDelivery) say(format string, args ...any) {
	d.calls = append(d.calls, fmt.Sprintf(format, args...))
}

func (d *stubDelivery) OpenSub(s *delivery.Subscription) {
	d.say("open %d g%d t%d stream=%t window=%d/%d", s.ID, s.Group, s.Topic, s.PushesWithoutPull, s.WindowMessages, s.WindowBytes)
}
func (d *stubDelivery) CloseSub(s *delivery.Subscription, graceful bool) {
	d.say("close %d graceful=%t ended=0x%04X", s.ID, graceful, uint16(s.EndedCode))
}
func (d *stubDelivery) AssignPartition(s *delivery.Subscription, p uint16, e uint64) {
	d.say("own %d p%d e%d", s.ID, p, e)
}
func (d *stubDelivery) BeginRevocation(g uint16, _ uint64, p uint16, e uint64) {
	d.say("drain g%d p%d e%d", g, p, e)
}
func (d *stubDelivery) RevokePartition(g uint16, _ uint64, p uint16, e uint64, graceful bool) {
	d.say("disown g%d p%d e%d graceful=%t", g, p, e, graceful)
}
func (d *stubDelivery) OnGroupCreated(g, t uint16, p protocol.StartPolicy) {
	d.say("group+ g%d t%d policy=%d", g, t, p)
}
func (d *stubDelivery) OnBroadcastMemberJoined(g uint16, m uint64, p protocol.StartPolicy) {
	d.say("member+ g%d m%x policy=%d", g, m, p)
}
func (d *stubDelivery) MemberStartCommitted(uint16, uint64) bool { return !d.starting }
func (d *stubDelivery) OnBroadcastMemberGone(g uint16, m uint64) { d.say("member- g%d m%x", g, m) }
func (d *stubDelivery) GroupStartCommitted(uint16) bool          { return !d.starting }
func (d *stubDelivery) OnGroupDeleted(g uint16)                  { d.say("group- g%d", g) }
func (d *stubDelivery) OnTopicDeleted(t uint16)                  { d.say("topic- t%d", t) }
func (d *stubDelivery) OnGroupConfigured(g uint16)               { d.say("group= g%d", g) }
func (d *stubDelivery) ResetGroup(g uint16, _ protocol.Reset, done func([]protocol.ResetPosition, error)) {
	d.say("reset g%d", g)
	done([]protocol.ResetPosition{{Partition: 0, From: 1, To: 2}}, nil)
}
func (d *stubDelivery) RefuseCommitWaiters(code protocol.ErrorCode, _ string) {
	d.say("refuse 0x%04X", uint16(code))
}
func (d *stubDelivery) OnJournalsFailed(code protocol.ErrorCode, _ string) {
	d.say("failed 0x%04X", uint16(code))
}
func (d *stubDelivery) FinishRecovery()                       { d.say("recovered") }
func (d *stubDelivery) FillGroupStats(g *delivery.GroupStats) { g.Parts[0].Lag, g.Lag = 7, 7 }
func (d *stubDelivery) take() (calls string) {
	calls, d.calls = strings.Join(d.calls, "; "), nil
	return
}

// bench is a coordinator whose log, time and clients are in the test's hands.
type bench struct {
	t        testing.TB
	c        *Coordinator
	log      *stubLog
	store    *stubStore
	d        *stubDelivery
	anyStore *swappedStore
	now      time.Duration
	seq      wal.Sequence // of the metadata log
	epoch    wal.Epoch
	round    wal.RoundNumber
	pool     *ring.Pool
	ids      uint64

	ledgerSeq wal.Sequence
	// records and ledger keep the committed records of the metadata and of the ledger, for a restart.
	records, ledger []wal.Record
}

func newBench(t testing.TB, change ...func(*Options)) *bench {
	b := &bench{t: t, log: &stubLog{}, store: &stubStore{}, now: time.Second, epoch: 0, pool: ring.NewPool(16 << 20)}
	b.start(change...)
	return b
}

// start makes a new coordinator from what is committed.
func (b *bench) start(change ...func(*Options)) {
	b.t.Helper()
	b.recover(change...)
	b.commit()
	b.d.take()
}

// recover is start without committing the new leader's first proposals.
func (b *bench) recover(change ...func(*Options)) {
	b.t.Helper()
	opts := Options{NodeID: 1, Now: func() time.Duration { return b.now }, WallMs: func() uint64 { return 1 }}
	for _, f := range change {
		f(&opts)
	}
	b.epoch++
	b.anyStore = &swappedStore{b.store}
	b.log.pending, b.log.messages.pending, b.log.fail = nil, nil, nil
	b.c = New(opts, b.log, b.anyStore, func(uint16, uint16) int { return 0 }, 1)
	b.d = &stubDelivery{}
	b.c.pauser.control = b.d
	for i := range b.records {
		if err := b.c.ReplayMetadata(&b.records[i]); err != nil {
			b.t.Fatal(err)
		}
	}
	b.c.Epoch(b.epoch)
	if err := b.c.Recovered(); err != nil {
		b.t.Fatal(err)
	}
	b.c.proposeLeaderChange()
}

func (b *bench) client() *stubClient {
	b.ids++
	return &stubClient{id: b.ids, answers: make(map[uint64]string)}
}

// send submits one frame without committing anything, and returns the request's number.
func (b *bench) send(c *stubClient, frame []byte) uint64 {
	b.t.Helper()
	op, payload, _, err := protocol.ParseFrameV2(frame)
	if err != nil {
		b.t.Fatal(err)
	}
	b.c.Submit(c.request(op, payload))
	b.c.runTurn()
	return c.next
}

// do submits one frame, commits whatever comes of it, and returns the answer.
func (b *bench) do(c *stubClient, frame []byte) string {
	b.t.Helper()
	req := b.send(c, frame)
	b.commit()
	return c.answers[req]
}

// commit commits what is proposed until nothing more is.
func (b *bench) commit() {
	b.t.Helper()
	for len(b.log.pending)+len(b.log.ledger)+len(b.log.messages.pending) > 0 {
		records, events := b.log.pending, b.log.ledger
		b.log.pending, b.log.ledger = nil, nil
		for i := range records {
			b.seq++
			records[i].Sequence, records[i].LeaderEpoch = b.seq, b.epoch
		}
		b.records = append(b.records, records...)
		for i := range events {
			b.ledgerSeq++
			events[i].Sequence, events[i].LeaderEpoch = b.ledgerSeq, b.epoch
		}
		b.ledger = append(b.ledger, events...)
		runs := b.log.messages.commit(b.epoch, b.c.opts.WallMs())
		if len(events) > 0 {
			runs = append(runs, wal.TestRun{Stream: wal.StreamID{Kind: wal.Ledger}, Records: events})
		}
		if len(records) > 0 {
			runs = append(runs, wal.TestRun{Stream: wal.StreamID{Kind: wal.Metadata}, Records: records})
		}
		b.round++
		b.c.CommitRound(0, wal.NewTestRound(b.pool, b.epoch, b.round, runs...))
		b.c.runTurn()
	}
}

// advance lets time pass, one due turn after the other.
func (b *bench) advance(d time.Duration) {
	b.t.Helper()
	end := b.now + d
	for range 10_000 {
		next, due := b.c.runTurn()
		b.commit()
		if !due || next > end {
			b.now = end
			b.c.runTurn()
			b.commit()
			return
		}
		b.now = max(b.now, next)
	}
	b.t.Fatal("the coordinator is due again and again")
}

func (b *bench) closeClient(c *stubClient) {
	b.c.Closed(c)
	b.c.runTurn()
	b.commit()
}

func declare(name string, partitions, flags uint16) []byte {
	return (&protocol.Declare{Topic: []byte(name), Partitions: partitions, Flags: flags}).AppendFrame(nil)
}

func sub(group string, topic uint16) []byte {
	return (&protocol.Sub{Group: []byte(group), TopicID: topic, Partition: protocol.AnyPartition}).AppendFrame(nil)
}

// confirm answers the client's notices.
func (b *bench) confirm(c *stubClient) {
	b.t.Helper()
	all := c.pushed
	c.pushed = nil
	for _, n := range all {
		got := b.do(c, (&protocol.ControlAck{NoticeID: n.NoticeID, Kind: n.Kind, GroupID: n.GroupID, MembershipEpoch: n.MembershipEpoch,
			AssignmentEpoch: n.AssignmentEpoch, OwnershipEpoch: n.OwnershipEpoch}).AppendFrame(nil))
		if got != "OK CONTROL_ACK" {
			b.t.Fatalf("CONTROL_ACK: %s", got)
		}
	}
}

func (b *bench) want(what, got, prefix string) {
	b.t.Helper()
	if !strings.HasPrefix(got, prefix) {
		b.t.Errorf("%s: got %q, want %q", what, got, prefix)
	}
}
